// Fills a cluster with something for every page: each status, several deployments, rules, schedules and hostile texts.
import assert from "node:assert/strict";
import { Cluster } from "../test/cluster/cluster.mjs";
import { ingest } from "../test/cluster/ingest.mjs";
import { Shop, billing, element, hostile, hour, parcels } from "../test/cluster/shop.mjs";

/** Starts a cluster that ends with this process. Returns the admin address of a node. */
export async function startSample(size = "typical") {
    assert.match(size, /^(typical|empty|large)$/, `invalid sample '${size}': use typical, empty or large`);
    const cluster = await Cluster.start(size === "empty" ? 1 : 3, { partitions: 24 });
    console.log(`to kill or pause nodes, use ${cluster.folder}/cluster.sh`);
    if (size !== "empty") await fill(cluster, await Shop.start());
    if (size === "large") {
        await cluster.send("inventory/E-1/audit", 20_000);
        const calls = { service: "checkout", handler: "wait", count: 20_000, delay: 24 * hour };
        await ingest(cluster.urlOf(cluster.nodes[0].ingress), calls);
    }
    return cluster.urlOf(cluster.nodes[0].admin);
}

/** Returns the IDs of the deployments and invocations, and the endpoints that it has started. */
export async function fill(cluster, shop) {
    const services = [parcels("first"), parcels("first"), parcels("good"), billing("broken"), billing("good")];
    const endpoints = await Promise.all(services.map((service) => Shop.start([service])));
    const [unused, parcel, standby, broken, good] = endpoints;
    const register = async (uri, more) => (await cluster.admin("POST", "deployments", { uri, ...more })).id;
    const deployments = {
        shop: await register(shop.uri),
        unused: await register(unused.uri),
        parcel: await register(parcel.uri),
        standby: await register(standby.uri, { standby: true }),
        broken: await register(broken.uri),
    };
    await addSettings(cluster);
    const invocations = await addInvocations(cluster);
    for (const name of ["billing", hostile])
        await cluster.keepRegistered({
            serviceId: name,
            instanceId: `${name}-1`,
            zone: "a",
            port: good.port,
            metadata: { name },
        });
    deployments.registry = await register("registry://billing");
    return { deployments, invocations, endpoints };
}

async function addInvocations(cluster) {
    const reach = async (status, ...call) => {
        const id = await cluster.send(...call);
        await cluster.reaches(id, status);
        return id;
    };
    await reach("suspended", "inventory/B-2207/recount");
    await cluster.send("inventory/B-2207/take", 1);
    await cluster.send("inventory/R-1/return");
    for (const order of ["order-1", "order-2"]) await cluster.send("checkout/place", order, { scope: "acme" });
    const headers = { "x-abide-label-customer": "C-77" };
    return {
        order: await reach("completed", "checkout/order", "order-3", { headers: { "idempotency-key": "order-3" } }),
        report: await reach("completed", "checkout/report"),
        sleeping: await reach("suspended", "checkout/wait"),
        approval: await reach("suspended", "parcel/A-1042/run", "approval", { headers }),
        rejected: await reach("completed", "parcel/A-1040/run", "rejection"),
        paused: await reach("paused", "billing/bill", 1000),
        pending: await reach("pending", "inventory/R-1/take", 1),
        scheduled: await reach("scheduled", "checkout/order", "order-4", { delay: "6h" }),
        hostile: await reach("completed", `attack/${encodeURIComponent(hostile)}/run`, element),
    };
}

async function addSettings(cluster) {
    await cluster.admin("PUT", "limits/rules", [
        { pattern: "*", limits: { concurrency: 200 }, description: "Default for every tenant" },
        { pattern: "acme", limits: { concurrency: 1 }, description: hostile },
        { pattern: "imports/*", limits: { concurrency: 8 }, disabled: true },
    ]);
    // No broker listens there, which gives the cluster a problem to show.
    const properties = { "bootstrap.servers": `127.0.0.1:${cluster.freePort++}` };
    await cluster.admin("POST", "kafka-clusters", { name: "orders", properties });
    await cluster.admin("POST", "subscriptions", { source: "kafka://orders/placed", sink: "service://checkout/order" });
    const report = { service: "checkout", handler: "report" };
    const daily = { cron: ["0 9 * * MON-FRI", "0 12 * * SAT"], time_zone: "Europe/Berlin", max_runs: 2500 };
    await cluster.admin("PUT", "schedules/daily-report", { ...report, ...daily, payload: { currency: "EUR" } });
    // A report takes longer than the interval, so that times are skipped.
    await cluster.admin("PUT", "schedules/live-report", { ...report, interval: "1s", max_runs: 2 });
    const attack = { service: "attack", handler: "run", key: hostile, payload: element, interval: "1d" };
    await cluster.admin("PUT", "schedules/attack", attack);
    await cluster.admin("POST", "schedules/attack/pause", { note: hostile });
}
