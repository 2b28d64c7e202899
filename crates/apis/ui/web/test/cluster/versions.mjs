// Code versions at one URL: their counts, the settings for requests, and a registration that loses a version.
import assert from "node:assert/strict";
import { checkView } from "../visit.mjs";
import { Cluster } from "./cluster.mjs";
import { Shop, parcels } from "./shop.mjs";
import { button, fact, go, open, scenario } from "./site.mjs";

scenario("a service counts its invocations by code version on demand", async (t) => {
    const own = await Cluster.start(1);
    t.after(() => own.stop());
    const endpoint = await Shop.start([parcels("good")]);
    t.after(() => endpoint.close());
    const register = (fields) => own.admin("POST", "deployments", { uri: endpoint.uri, force: true, ...fields });
    const { id } = await register({});
    await own.reaches(await own.send("parcel/1/run", "sleep"), "suspended");
    await register({ code_versions: { parcel: 2 } });
    await own.reaches(await own.send("parcel/2/run", "rejection"), "completed");
    await register({ code_versions: { parcel: 3 }, stream: false, request_limit: "20s" });

    const page = await open(t, "services/parcel", { origin: own.urlOf(own.nodes[0].admin) });
    await page.getByText("Code version 3").waitFor();
    const card = page.getByRole("region", { name: "Code versions" });
    assert.equal(await card.getByRole("table").count(), 0);
    await button(card, "Count invocations").click();
    await card.getByText("Registered").waitFor();
    const rows = await card.locator(".tbody .tr").allInnerTexts();
    const lines = rows.map((text) => text.replace(/\s+/g, " "));
    assert.deepEqual(lines, ["1 1 0 0", "2 0 1 0", "3 Registered 0 0 0"]);
    await checkView(page);

    await go(page, `deployments/${id}`);
    await fact(page, "Request limit").getByText("20s").waitFor();
    await fact(page, "Connection").getByText("Request and response").waitFor();

    await go(page, `deployments?register=${encodeURIComponent(endpoint.uri)}`);
    await page.locator(".tbody .tr").first().waitFor();
    await page.locator(".register-form [type=submit]").click();
    await page.getByText("removes the code version 3 of parcel").waitFor();
});
