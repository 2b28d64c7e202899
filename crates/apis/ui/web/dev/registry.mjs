// The part of the mock for services, their state and deployments, and an ingress that answers calls.
import { createHash } from "node:crypto";
import { createInstances, queryInstances } from "./instances.mjs";
import { refusalToRemove } from "./releases.mjs";
import { JournalBuilder, hostile, hour, iso, minute, second, shopServices, toService } from "./data.mjs";

const newest = "dp_14HdPHJ9j3xaxarRuSGMyxr";
const older = "dp_15lNk3dHh4I0P0CdYbUf9jr";
const registered = "dp_14MvR2sYqLd8eBnKfWxTg3a";
const oldest = "dp_13xKq81mMVtPZ2TnWcRb7Ld";

/** Adds deployments and state to a world that has services already. */
export function fillRegistry(world) {
    world.instances = createInstances(world);
    world.state = new Map();
    world.deployments = [];
    if (world.services.length === 0) return;
    const deployment = (id, uri, age, services) => ({
        id,
        type: "http",
        uri,
        protocol_type: "BidiStream",
        http_version: "HTTP/2.0",
        created_at: iso(world.started - age),
        min_protocol_version: 5,
        max_protocol_version: 7,
        sdk_version: "restate-sdk-typescript/1.17.2",
        services,
    });
    const revisions = (revision) => world.services.map(({ name }) => ({ name, revision }));
    world.deployments = [
        deployment(newest, "http://shop.internal:9080/", 20 * hour, revisions(3)),
        deployment(registered, "registry://shipping/", 6 * 24 * hour, [{ name: "shipping", revision: 4 }]),
        deployment(older, "http://shop-v2.internal:9080/", 9 * 24 * hour, revisions(2)),
        deployment(oldest, hostile.link, 40 * 24 * hour, [{ name: hostile.text, revision: 1 }]),
        {
            id: "dp_12bLaMbDaFuNcTiOnEmAiLsXyZ",
            arn: "arn:aws:lambda:eu-central-1:123456789012:function:emails:7",
            assume_role_arn: "arn:aws:iam::123456789012:role/abide",
            created_at: iso(world.started - 60 * 24 * hour),
            min_protocol_version: 5,
            max_protocol_version: 7,
            services: [{ name: "emails", revision: 1 }],
        },
    ];
    world.services.find(({ name }) => name === "shipping").deployment_id = registered;
    for (const invocation of world.invocations.values()) {
        if (invocation.target.startsWith("shipping/") && invocation.pinned_deployment_id)
            invocation.pinned_deployment_id = registered;
        const isOld = ["paused", "suspended"].includes(invocation.status) && invocation.target !== "payments/charge";
        if (isOld) invocation.pinned_deployment_id = older;
    }
    const put = (key, entries) =>
        world.state.set(key, new Map(Object.entries(entries).map(([name, value]) => [name, Buffer.from(value)])));
    put("inventory/A-1031", {
        stock: "12",
        reservations: JSON.stringify([
            { order: "order-1041", items: 2, until: iso(world.started + 20 * minute) },
            { order: "order-1038", items: 1, until: iso(world.started + 4 * minute) },
        ]),
        supplier: `{"name": "Norddeutsche Schrauben GmbH", "account": 12807345345345345345}`,
    });
    put("inventory/B-2207", { stock: "0", backlog: "3" });
    // A handler changes it at the same time as the user.
    put("inventory/C-3315", { stock: "7" });
    put(`inventory/${hostile.text}`, { [hostile.text]: hostile.text, element: hostile.element, link: hostile.link });
    for (let number = 0; number < 30; number++) put(`inventory/D-${4000 + number}`, { stock: String(number * 3) });
    put("signup/grace@example.com", { email: `"grace@example.com"` });
}

const versionOf = (value) => (value ? createHash("sha256").update(value).digest("base64url") : "none");

function listState(world, [service, key], search) {
    const entries = [...(world.state.get(`${service}/${key}`) ?? [])]
        .filter(([name]) => name.startsWith(search.get("prefix")))
        .map(([name, value]) => ({ name, size: value.length, version: versionOf(value) }));
    return [200, { entries, next: null }];
}

function answerEntry(world, method, [service, key, name], text, search) {
    const entries = world.state.get(`${service}/${key}`) ?? new Map();
    if (method !== "PUT") {
        const value = entries.get(name);
        return value ? [200, value, { etag: `"${versionOf(value)}"` }] : [404, { message: "not found" }];
    }
    if (key === "C-3315" && !world.raced) {
        world.raced = true;
        entries.set("stock", Buffer.from("5"));
    }
    if (versionOf(entries.get(name)) !== search.get("version")) return [409, { message: "the entry has changed" }];
    const apply = () => world.state.set(`${service}/${key}`, entries.set(name, Buffer.from(text)));
    // The change waits for the invocation that holds the key.
    if (key === "B-2207") setTimeout(apply, 2 * second);
    else apply();
    return [200, { status: key === "B-2207" ? "queued" : "applied", version: versionOf(text) }];
}

function changeService(world, service, changes) {
    const invalid = Object.entries(changes).find(([name, value]) => name !== "public" && !/^\d+ ?[a-z]+/.test(value));
    if (invalid) return [422, { message: `${invalid[0]}: invalid duration '${invalid[1]}'` }];
    return [200, Object.assign(service, changes)];
}

function register(world, { uri, dry_run: isDry, force, standby }) {
    const name = /^registry:\/\/([^/]+)/.exec(uri ?? "")?.[1];
    if (name && !world.instances.has(name)) {
        const message = `[META0003] error when calling '${uri}': no instance of the service '${name}' is registered`;
        return [500, { message, restate_code: "META0003" }];
    }
    if (!name && !/:90\d\d/.test(uri ?? "")) {
        const message = `[META0003] error when calling '${uri}': Connection refused (os error 111)`;
        return [500, { message, restate_code: "META0003" }];
    }
    const known = world.deployments.find((deployment) => deployment.uri?.replace(/\/$/, "") === uri.replace(/\/$/, ""));
    const id = known?.id ?? `dp_16${createHash("sha256").update(uri).digest("hex").slice(0, 22)}`;
    const services = shopServices.map((service) => toService(service, id));
    if (world.services.length > 0 && (!known || force)) {
        services[0].handlers = [...services[0].handlers.slice(0, 1), { ...services[0].handlers[1], name: "cancel" }];
        services.push(toService(["invoices", "VirtualObject", services[1].handlers.slice(0, 2)], id));
    }
    if (!isDry && (!known || force)) {
        if (standby) world.standby.add(id);
        else world.services = services;
        const pairs = services.map(({ name }) => ({ name, revision: 4 }));
        const [like] = world.deployments;
        const common = like ?? { type: "http", protocol_type: "BidiStream", http_version: "HTTP/2.0" };
        const created = { ...common, id, uri, created_at: iso(Date.now()), services: pairs };
        world.deployments = [created, ...world.deployments.filter((deployment) => deployment.id !== id)];
    }
    return [known ? 200 : 201, { id, services, min_protocol_version: 5, max_protocol_version: 7 }];
}

function answerDeployment(world, method, id, search) {
    const deployment = world.deployments.find((deployment) => deployment.id === id);
    if (!deployment) return [404, { message: `The requested deployment '${id}' does not exist` }];
    if (method === "DELETE") {
        const message = !search.has("force") && refusalToRemove(world, id);
        if (message) return [409, { message }];
        world.deployments = world.deployments.filter((other) => other !== deployment);
        world.services = world.services.filter((service) => service.deployment_id !== id);
        return [202, ""];
    }
    return [200, deployment];
}

function runQuery(world, query) {
    const values = [...query.matchAll(/'((?:[^']|'')*)'/g)].map((match) => match[1].replaceAll("''", "'"));
    const open = [...world.invocations.values()].filter(({ status }) => status !== "completed");
    const instances = queryInstances(world, query, values);
    if (instances) return instances;
    if (/from state /.test(query)) {
        const [service, start = ""] = values;
        return [...world.state].flatMap(([path, entries]) => {
            const [name, ...rest] = path.split("/");
            const key = rest.join("/");
            if (name !== service || entries.size === 0) return [];
            if (query.includes("distinct")) return key.startsWith(start) ? [{ service_key: key }] : [];
            const size = [...entries.values()].reduce((sum, value) => sum + value.length, 0);
            return values.includes(key, 1) ? [{ key, entries: entries.size, size }] : [];
        });
    }
    if (/group by deployment, status/.test(query)) {
        const groups = new Map();
        for (const { pinned_deployment_id, last_attempt_deployment_id, status, created_at } of open) {
            const deployment = pinned_deployment_id ?? last_attempt_deployment_id;
            if (!deployment) continue;
            const group = groups.get(deployment + status) ?? { deployment, status, count: 0, oldest: created_at };
            group.count += 1;
            if (created_at < group.oldest) group.oldest = created_at;
            groups.set(deployment + status, group);
        }
        return [...groups.values()];
    }
    return null;
}

/** Starts an invocation that answers after a second, as `handler` of a service would. */
function call(world, parts, body) {
    const target = parts.slice(0, -1).join("/");
    const started = Date.now();
    const journal = new JournalBuilder(started).input(body).openRun("work");
    const id = world.add(target, "running", started, { last_start_at: iso(started) }, journal);
    setTimeout(() => {
        const failed = body.includes(`"fail"`);
        journal.wait(second).output(failed ? "" : `{"status": "placed"}`, failed ? "Failure" : "Success");
        Object.assign(world.invocations.get(id), {
            status: "completed",
            completed_at: iso(Date.now()),
            modified_at: iso(Date.now()),
            completion_result: failed ? "failure" : "success",
            completion_failure: failed ? "[422] not sold here" : undefined,
        });
    }, second);
    return [202, { invocationId: id, status: "Accepted" }];
}

async function attach(world, id) {
    const invocation = world.invocations.get(id);
    if (!invocation) return [404, { code: 404, message: "invocation not found", source: "ingress" }];
    while (invocation.status !== "completed") await new Promise((resolve) => setTimeout(resolve, 50));
    if (invocation.completion_result === "failure")
        return [422, { code: 422, message: "not sold here", source: "invocation" }];
    return [200, Buffer.from(`{"status": "placed"}`)];
}

/** Returns a status and a body, or null if the request is for another part of the mock. */
export function answerRegistry(world, method, parts, body, text, search) {
    const [first, second, third, ...rest] = parts;
    if (first === ".ingress") {
        if (second === "restate" && third === "attach") return attach(world, rest[0]);
        return call(world, parts.slice(1), text);
    }
    if (first === "query") {
        const rows = runQuery(world, body.query.replace(/\s+/g, " "));
        return rows && [200, { rows }];
    }
    if (first === "api" && third === "state") return answerEntry(world, method, rest, text, search);
    if (first === "api" && third === "state-entries") return listState(world, rest, search);
    const service = first === "services" && world.services.find(({ name }) => name === second);
    if (service && method === "PATCH") return changeService(world, service, body);
    if (first === "deployments" && method === "POST") return register(world, body);
    if (first === "deployments" && second) return answerDeployment(world, method, second, search);
    if (first === "deployments") return [200, { deployments: world.deployments }];
    return null;
}
