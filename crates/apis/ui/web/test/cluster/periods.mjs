// Lists for a range of time.
import assert from "node:assert/strict";
import { checkView } from "../visit.mjs";
import { eventually } from "./cluster.mjs";
import { rentals } from "./shop.mjs";
import { button, cluster, confirm, go, open, row, scenario, serve } from "./site.mjs";

/** Waits for the next full second, which is the precision of the fields. Returns it as a user would enter it. */
async function nextSecond() {
    const next = new Date();
    next.setMilliseconds(1000);
    await eventually("the next second", () => Date.now() > next.getTime());
    // The Swedish format is that of ISO 8601. The fields leave out zero seconds.
    return next.toLocaleString("sv").replace(" ", "T").replace(/:00$/, "");
}

scenario("a custom range limits the lists, and the actions on all their rows", async (t) => {
    const { uri } = await serve(t, rentals({ charges: [], broken: new Set() }));
    await cluster.admin("POST", "deployments", { uri });
    const early = await cluster.send("rental/early/run");
    const since = await nextSecond();
    const within = await cluster.send("rental/within/run");
    const until = await nextSecond();
    const late = await cluster.send("rental/late/run");

    const page = await open(t, "services");
    const dialog = page.getByRole("dialog");
    for (const view of ["services/rental/keys", "invocations?service=rental"]) {
        await go(page, view);
        await row(page, "late").waitFor();
        await page.getByLabel("Created").selectOption("Custom range…");
        await dialog.getByLabel("Since").fill(since);
        await dialog.getByLabel("Until").fill(since);
        await confirm(page, "Apply");
        await dialog.getByText("The end must be after the start").waitFor();
        await dialog.getByLabel("Until").fill(until);
        await confirm(page, "Apply");
        await row(page, "late").waitFor({ state: "detached" });
        await row(page, "within").waitFor();
        assert.equal(await row(page, "early").count(), 0);
        await checkView(page);
    }
    await page.reload();
    await button(page, "More actions").click();
    await page.getByRole("menuitem", { name: "Cancel all" }).click();
    await page.getByRole("dialog", { name: "Cancel 1 invocation?" }).locator("[type=submit]").click();
    await cluster.reaches(within, "completed");
    // The server would reject this for a completed invocation.
    for (const id of [early, late]) await cluster.admin("PATCH", `invocations/${id}/kill`);
});
