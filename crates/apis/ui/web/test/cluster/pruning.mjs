// Old deployments: what needs them, and their removal.
import assert from "node:assert/strict";
import { checkView } from "../visit.mjs";
import { Cluster } from "./cluster.mjs";
import { Shop, nextShop, parcels } from "./shop.mjs";
import { button, confirm, open, row, scenario, shop, status } from "./site.mjs";

scenario("a prune removes only the deployments that nothing needs", async (t) => {
    const own = await Cluster.start(1);
    t.after(() => own.stop());
    const [parcel, next] = await Promise.all([Shop.start([parcels("good")]), Shop.start([nextShop[0]])]);
    t.after(() => Promise.all([parcel.close(), next.close()]));
    const release = ({ uri }, name) => own.admin("POST", "deployments", { uri: `${uri}/${name}` });
    await release(parcel, "pinned");
    await own.reaches(await own.send("parcel/1/run", "sleep"), "suspended");
    await release(parcel, "failed");
    await own.reaches(await own.send("parcel/2/run", "rejection"), "completed");
    const promoted = await release(parcel, "promoted");
    for (const name of ["v4", "v5", "v6"]) await release(parcel, name);
    await release(next, "fallback");
    await own.admin("PUT", "schedules/nightly", { service: "payments", handler: "cancel", cron: "@yearly" });
    await release(shop, "current");

    const page = await open(t, "deployments", { origin: own.urlOf(own.nodes[0].admin) });
    await row(page, "/pinned").getByText("1 unfinished invocation").waitFor();
    await row(page, "/failed").getByText("nothing").waitFor();
    await row(page, "/fallback").getByText("schedule nightly").waitFor();
    await checkView(page);
    await button(page, "Prune").click();
    await page.getByText("Remove 2 deployments?").waitFor();
    await page.getByText("Their retained failures (1) stay").waitFor();

    await own.admin("PUT", `api/v1/deployments/${promoted.id}/traffic`, { percent: 100 });
    await confirm(page, "Remove");
    await page.getByText("1 of 2 deployments removed").waitFor();
    await row(page, "/failed").waitFor({ state: "detached" });
    assert.equal((await own.admin("GET", "deployments")).deployments.length, 7);

    await row(page, "/fallback").click();
    await status(page, "Draining").waitFor();
    await page.getByText("is needed by: schedule nightly").waitFor();
});
