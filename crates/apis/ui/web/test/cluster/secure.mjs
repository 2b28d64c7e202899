// A cluster with TLS and tokens, and a user whose token covers one service.
import assert from "node:assert/strict";
import { checkView, settled } from "../visit.mjs";
import { Cluster } from "./cluster.mjs";
import { Shop, rentals } from "./shop.mjs";
import { button, go, open, row, scenario, shop } from "./site.mjs";

/** Browsers report each refused request. */
const expected = /40[0134]/;

scenario("a token that covers one service shows this service on all pages", async (t) => {
    const secure = await Cluster.start(1, { isSecure: true });
    t.after(() => secure.stop());
    await secure.admin("POST", "deployments", { uri: shop.uri });
    const order = await secure.send("checkout/order", "order-1");
    await secure.reaches(order, "completed");
    const stock = await secure.send("inventory/C-3315/take", 1);
    await secure.reaches(stock, "completed");

    const token = await secure.createToken("support", "viewer on inventory");
    const page = await open(t, "overview", { origin: secure.urlOf(secure.nodes[0].admin), token, expected });
    await page.getByText("Your token covers a part of the cluster").waitFor();
    await go(page, "services");
    await row(page, "inventory").waitFor();
    assert.equal(await row(page, "checkout").count(), 0);
    await go(page, "invocations");
    await row(page, "inventory/C-3315/take").waitFor();
    assert.equal(await row(page, "checkout").count(), 0);
    await go(page, `invocations/${stock}`);
    await page.getByRole("heading", { name: "take" }).waitFor();
    await go(page, "state/inventory/C-3315?entry=stock");
    await page.getByText("stock").first().waitFor();

    await go(page, "instances/nobody");
    await page.getByText('needs the grant "viewer on nobody"').waitFor();
    await go(page, "cluster");
    await page.getByText("the token 'support' needs the grant 'viewer'").first().waitFor();
    for (const path of ["overview", "services/inventory", "deployments", "schedules", "sql"]) {
        await go(page, path);
        await settled(page);
        await t.test(path, () => checkView(page));
    }

    const origins = ["admin", "ingress"].map((port) => secure.urlOf(secure.nodes[0][port]));
    const admin = await open(t, "cluster", { origin: origins[0], origins, token: secure.token, expected });
    await t.test("a cluster of one node says what replication would give", () =>
        admin.getByText("With three nodes, every record is on two disks").waitFor(),
    );
    await t.test("the same token calls a handler", async () => {
        await go(admin, "services/payments?handler=charge");
        await admin.getByRole("textbox", { name: "Input" }).fill(`"order-2"`);
        await button(admin, "Call handler").click();
        await admin.getByRole("region", { name: "Response" }).getByText("receipt").waitFor();
    });
});

scenario("a tenant sees which of its nested calls is stuck", async (t) => {
    const secure = await Cluster.start(1, { isSecure: true });
    t.after(() => secure.stop());
    await secure.admin("POST", "deployments", { uri: shop.uri });
    const id = await secure.send("inventory/mine/return", undefined, { scope: "acme" });
    const token = await secure.createToken("tenant", "viewer in acme");
    const page = await open(t, `invocations/${id}`, { origin: secure.urlOf(secure.nodes[0].admin), token, expected });
    const calls = page.getByRole("region", { name: "Calls" });
    await calls.getByRole("row", { name: /refund #1 Retrying the bank does not respond/ }).waitFor();
    await go(page, "invocations?sort=slowest");
    await page.getByText("nested calls without the scope are left out").waitFor();
});

scenario("each list shows a limited token its own part", async (t) => {
    const secure = await Cluster.start(1, { isSecure: true });
    t.after(() => secure.stop());
    const endpoint = await Shop.start(rentals({ charges: [], broken: new Set() }));
    t.after(() => endpoint.close());
    for (const { uri } of [shop, endpoint]) await secure.admin("POST", "deployments", { uri });
    // Both grants cover the keys `mine`, and neither covers `theirs`.
    await secure.reaches(await secure.send("inventory/mine/take", 1, { scope: "acme" }), "completed");
    await secure.reaches(await secure.send("inventory/mine/recount", 1, { scope: "acme" }), "suspended");
    await secure.reaches(await secure.send("station/theirs/take", 1, { scope: "globex" }), "completed");
    const rules = ["acme/mine", "key:inventory/mine", "globex/theirs", "key:station/theirs"];
    await secure.admin(
        "PUT",
        "limits/rules",
        rules.map((pattern) => ({ pattern, limits: { concurrency: 5 } })),
    );
    await secure.admin("PUT", "schedules/theirs", { service: "payments", handler: "charge", interval: "1d" });

    /** The text of a row that each page must have, or null. */
    const lists = {
        overview: "mine",
        invocations: "mine",
        "invocations?status=active": "mine/recount",
        "invocations?status=succeeded": "mine/take",
        services: "inventory",
        "invocations?sort=slowest&nested=hide": "mine/take",
        "invocations?service=inventory&handler=recount": "mine/recount",
        "objects/inventory": "recount",
        "state/inventory": "mine",
        limits: "mine",
        "streams/inventory": null,
        deployments: null,
        instances: null,
        schedules: null,
        kafka: null,
    };
    for (const [name, grant] of Object.entries({ tenant: "viewer in acme", team: "viewer on inventory" })) {
        const token = await secure.createToken(name, grant);
        const page = await open(t, "overview", { origin: secure.urlOf(secure.nodes[0].admin), token, expected });
        // Of the two calls that have succeeded, one is theirs.
        await page.getByRole("link", { name: "1 succeeded" }).waitFor();
        await page.getByRole("link", { name: /^Abide \d/ }).waitFor();
        for (const [path, text] of Object.entries(lists)) {
            await t.test(`${grant}: ${path}`, async () => {
                await go(page, path);
                await settled(page);
                if (text) await row(page, text).waitFor();
                await page.getByText("Register your first service").waitFor({ state: "detached" });
                assert.doesNotMatch(await page.locator("main").innerText(), /theirs|globex|does not allow/);
            });
        }
    }
});
