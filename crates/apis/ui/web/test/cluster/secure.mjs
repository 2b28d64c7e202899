// A cluster with TLS and tokens, and a user whose token covers one service.
import assert from "node:assert/strict";
import { checkView, settled } from "../visit.mjs";
import { Cluster } from "./cluster.mjs";
import { open, row, scenario, shop } from "./site.mjs";

/** The token does not cover these pages. */
const hidden = ["cluster", "limits", "kafka"];
/** Browsers report each refused request. */
const expected = /40[0134]/;

scenario("a token that covers one service shows this service on all pages", async (t) => {
    const secure = await Cluster.start(1, { name: "secure", isSecure: true });
    t.after(() => secure.stop({ failed: false }));
    await secure.admin("POST", "deployments", { uri: shop.uri });
    const order = await secure.send("checkout/order", "order-1");
    await secure.reaches(order, "completed");
    const stock = await secure.send("inventory/C-3315/take", 1);
    await secure.reaches(stock, "completed");

    const token = secure.createToken("support", "viewer on inventory");
    const page = await open(t, "overview", { origin: secure.urlOf(secure.nodes[0].admin), token, expected });
    await page.getByText("Your token covers a part of the cluster").waitFor();
    const go = async (path) => {
        await page.goto(page.url().replace(/\/ui\/.*/, `/ui/${path}`));
        await settled(page);
    };
    await go("services");
    await row(page, "inventory").waitFor();
    assert.equal(await row(page, "checkout").count(), 0);
    await go("invocations");
    await row(page, "inventory/C-3315/take").waitFor();
    assert.equal(await row(page, "checkout").count(), 0);
    await go(`invocations/${stock}`);
    await page.getByRole("heading", { name: "take" }).waitFor();
    await go("state/inventory/C-3315?entry=stock");
    await page.getByText("stock").first().waitFor();

    for (const path of hidden) {
        await page.goto(page.url().replace(/\/ui\/.*/, `/ui/${path}`));
        await page.getByText("the token 'support' needs the grant 'viewer'").first().waitFor();
    }
    for (const path of ["overview", "services/inventory", "deployments", "schedules", "sql"]) {
        await go(path);
        await t.test(path, () => checkView(page));
    }
});
