// Calls of shared handlers from the page of their workflow.
import assert from "node:assert/strict";
import { checkView } from "../visit.mjs";
import { rentals } from "./shop.mjs";
import { button, cluster, fact, open, scenario, serve, status, why } from "./site.mjs";

scenario("a waiting workflow gets a signal from its page, with its key and scope", async (t) => {
    const { uri } = await serve(t, rentals({ charges: [], broken: new Set() }));
    await cluster.admin("POST", "deployments", { uri });
    const id = await cluster.send("rental/2/run", null, { scope: "acme" });
    const page = await open(t, `invocations/${id}`);
    await why(page).waitFor();
    assert.equal(await fact(page, "Key").innerText(), "2");

    await button(page, "Signal or query").click();
    const card = page.getByRole("region", { name: "Signal or query" });
    assert.equal(await card.getByLabel("Key", { exact: true }).inputValue(), "2");
    assert.equal(await card.getByRole("textbox", { name: "Scope" }).inputValue(), "acme");
    assert.deepEqual(await card.locator("option").allInnerTexts(), ["rental/sign"]);
    await checkView(page);
    await button(card, "Call handler").click();
    await status(page, "Succeeded").waitFor();

    await fact(page, "State").getByRole("link", { name: "View state" }).click();
    await page.waitForURL(/state\/rental\/2\?scope=acme$/);
    await button(page, "Signal or query").waitFor();
});
