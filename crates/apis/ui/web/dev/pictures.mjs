// Takes the pictures of the documentation, with a real cluster that runs a small shop: `npm run pictures`.
// `npm run pictures -- cluster` takes only that of the cluster.
//
// ABIDE_TEST_SERVER names the program of the nodes. The UI comes from the sources.
import { createServer } from "node:http2";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { Cluster } from "../test/cluster/cluster.mjs";
import { launch, settled } from "../test/visit.mjs";
import { serve } from "./server.mjs";

const packages = new URL("../../../../../tests/cluster/services/typescript/package.json", import.meta.url);
const { TerminalError, createEndpointHandler, handlers, object, service, workflow } =
    createRequire(packages)("@restatedev/restate-sdk");
const folder = fileURLToPath(new URL("../../../../../docs/images/", import.meta.url));
const minute = 60_000;

let declined = 3;
const work = (ctx, name, duration) => ctx.run(name, () => sleep(duration));

const shop = [
    service({
        name: "Checkout",
        handlers: {
            order: async (ctx, item) => {
                await work(ctx, "check address", 120);
                const reserved = ctx.objectClient({ name: "Stock" }, item).reserve(1);
                const paid = ctx.serviceClient({ name: "Payments" }).charge(item);
                await reserved;
                await paid;
                await ctx.sleep(1500, "packing time");
                ctx.serviceSendClient({ name: "Mail" }).send(item);
                await work(ctx, "create shipment", 180);
                return { item, status: "shipped" };
            },
        },
    }),
    service({
        name: "Payments",
        handlers: {
            charge: async (ctx) => {
                await work(ctx, "authorize card", 350);
                await ctx.run("capture payment", async () => {
                    await sleep(150);
                    if (declined-- > 0) throw new Error("the bank does not respond");
                });
            },
        },
    }),
    service({ name: "Mail", handlers: { send: async (ctx) => work(ctx, "send", 80) } }),
    object({
        name: "Stock",
        handlers: {
            reserve: async (ctx, count) => {
                await work(ctx, "reserve", 150);
                ctx.set("reserved", ((await ctx.get("reserved")) ?? 0) + count);
            },
            recount: handlers.object.exclusive({ inactivityTimeout: 0 }, async (ctx) => {
                ctx.set("counting since", "9:00");
                await ctx.sleep(30 * minute, "wait for the stocktaking");
            }),
        },
    }),
    workflow({
        name: "Signup",
        handlers: { run: async (ctx) => ctx.promise("email confirmed"), confirm: async () => {} },
    }),
];

/** A release whose invoices fail until the attempts are used up. */
const billing = (isBroken) =>
    service({
        name: "Billing",
        handlers: {
            invoice: handlers.handler(
                { retryPolicy: { maxAttempts: 1, onMaxAttempts: "pause" } },
                async (ctx, order) => {
                    await ctx.run("look up", () => order);
                    if (isBroken) throw new Error(`no tax rate for order ${order}`);
                },
            ),
            refund: async (_, order) => {
                throw new TerminalError(`order ${order} is already refunded`);
            },
        },
    });

async function register(services) {
    const server = createServer(createEndpointHandler({ services, logger: () => {} }));
    await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
    return cluster.admin("POST", "deployments", { uri: `http://127.0.0.1:${server.address().port}` });
}

const cluster = await Cluster.start(3, { partitions: 24, env: { ABIDE_CLUSTER_NAME: "shop" } });
const browser = await launch();
const server = await serve({ target: cluster.urlOf(cluster.nodes[0].admin) });
const context = await browser.newContext({ reducedMotion: "reduce" });
await context.addInitScript(() => localStorage.setItem("abide.theme", `"light"`));
const page = await context.newPage();
const open = (view) => page.goto(`${server.origin}/ui/${view}`);
const row = (text) => page.locator(".tbody .tr", { hasText: text }).first().locator("a.cover");

async function take(name, width, height) {
    await page.setViewportSize({ width, height });
    await page.mouse.move(0, 0);
    await settled(page);
    await page.waitForFunction(() => !document.querySelector("main").innerText.includes("Loading…"));
    await page.screenshot({ path: `${folder}${name}.png` });
    console.log(name);
}

async function takeInvocation() {
    const paid = await cluster.send("Checkout/order", "teapot");
    await cluster.reaches(paid, "completed");
    await open(`invocations/${paid}`);
    await page.locator(".step", { hasText: "Payments/charge" }).locator("button.toggle").click();
    await page.getByText("capture payment").waitFor();
    await take("invocation", 1440, 900);
}

async function takeStuck() {
    const recount = await cluster.send("Stock/lamp/recount");
    await cluster.reaches(recount, "suspended");
    const order = await cluster.send("Checkout/order", "lamp");
    await cluster.send("Signup/ada/run");
    for (const delay of ["2h", "1d"]) await cluster.send("Mail/send", "review", { delay });
    // The overview lists what has waited for a minute.
    await sleep(minute + 10_000);
    await open("overview");
    await row("Checkout/order").waitFor();
    await row("Checkout/order").click();
    await page.getByRole("region", { name: "Why is it waiting?" }).getByText("wakes up").waitFor();
    await take("stuck-why", 1200, 640);
    await page.getByRole("link", { name: "Stock/lamp/recount" }).first().click();
    await page.getByRole("button", { name: "Cancel", exact: true }).click();
    await page.getByRole("button", { name: "Confirm cancellation" }).click();
    await cluster.reaches(order, "completed");
}

async function takeIncident() {
    await register([billing(true)]);
    for (let order = 1000; order < 1276; order++) await cluster.send("Billing/invoice", order);
    for (const order of [871, 902, 955]) await cluster.send("Billing/refund", order);
    await open("overview");
    await page.getByText("276 paused").waitFor();
    await register([billing(false)]);
    await page.getByRole("button", { name: "Resume on latest" }).waitFor();
    await take("incident", 1200, 620);
}

/** Kills a node while the shop is busy. */
async function takeFailover() {
    const end = Date.now() + minute;
    const calls = (async () => {
        for (; Date.now() < end; await sleep(100)) await cluster.send("Mail/send", "news").catch(() => {});
    })();
    await sleep(5000);
    await cluster.run("kill", "node2");
    await open("cluster");
    await page.getByText("node2 is dead").first().waitFor({ timeout: minute });
    // The charts need some values.
    await sleep(20_000);
    await take("cluster", 1440, 1000);
    await calls;
}

await register(shop);
if (process.argv[2] !== "cluster") {
    await takeInvocation();
    await takeStuck();
    await takeIncident();
}
await takeFailover();
await browser.close();
await cluster.stop();
process.exit();
