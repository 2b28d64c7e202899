// The part of the mock for instances of services, which are registered by name.
import { hostile, hour, iso, minute } from "./data.mjs";

const instance = (world, id, ip, age, more) => ({
    id,
    ip,
    port: 9080,
    region: "eu",
    registered_at: iso(world.started - age),
    silence: 4.2,
    ...more,
});

/** The instances of each name. */
export function createInstances(world) {
    if (world.scenario === "empty") return new Map();
    const zones = ["a", "b", "c"];
    return new Map([
        [
            "carriers",
            zones.map((zone, index) =>
                instance(world, `10.0.${index}.21:9080`, `10.0.${index}.21`, (index + 1) * hour, {
                    zone,
                    silence: index === 2 ? 190 : 1.7,
                }),
            ),
        ],
        [
            "shipping",
            Array.from({ length: 6 }, (_, index) =>
                instance(
                    world,
                    `shipping-7d9f8c6b5-${"kxqzmw"[index]}2v8p`,
                    `10.0.${index % 3}.${14 + index}`,
                    26 * minute,
                    {
                        zone: zones[index % 3],
                        metadata: ["commit=4f1c2aa", "version=2.14.0"],
                        silence: index === 4 ? 27.4 : index * 1.3,
                    },
                ),
            ),
        ],
        [hostile.text, [instance(world, hostile.text, "2001:db8::7", hour, { zone: hostile.text })]],
    ]);
}

/** The rows of a query, or null if it reads other tables. */
export function queryInstances({ instances }, query, values) {
    if (!/from sys_instances/.test(query)) return null;
    if (!/group by/.test(query)) return instances.get(values.at(-1)) ?? [];
    return [...instances].map(([name, all]) => ({
        name,
        instances: all.length,
        silent: all.filter(({ silence }) => silence > 20).length,
        latest: all
            .map(({ registered_at }) => registered_at)
            .sort()
            .at(-1),
    }));
}
