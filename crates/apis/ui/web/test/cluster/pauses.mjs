// Rules that pause invocations, on each page that counts or lists those.
import assert from "node:assert/strict";
import { checkView } from "../visit.mjs";
import { eventually } from "./cluster.mjs";
import { rentals } from "./shop.mjs";
import { button, cluster, confirm, fact, go, open, row, scenario, serve, status } from "./site.mjs";

/** Returns the ID of the deployment. */
async function serveStations(t) {
    const { uri } = await serve(t, rentals({ charges: [], broken: new Set() }));
    return (await cluster.admin("POST", "deployments", { uri })).id;
}

/** A new rule takes a moment to reach the leaders. */
function sendUntilHeld(key, pattern) {
    return eventually(`${pattern} holds a call`, async () => {
        await cluster.send(`station/${key}/take`, 1, { scope: "north" });
        const [held] = await cluster.query(`select id from sys_invocation where waits_for_rule = '${pattern}'`);
        return held?.id;
    });
}

const deleteRule = (pattern) => cluster.admin("POST", "limits/rules/bulk-delete", [{ pattern }]);

scenario("a pause by any rule shows on the service and on its calls", async (t) => {
    const deployment = await serveStations(t);
    const page = await open(t, "services");
    const patterns = ["service:station", "service:station/take", "key:station/*", `deployment:${deployment}`, "north"];
    for (const [key, pattern] of patterns.entries()) {
        await t.test(pattern, async (t) => {
            await cluster.admin("PUT", "limits/rules", [{ pattern, limits: {}, paused: true }]);
            t.after(() => deleteRule(pattern));
            const id = await sendUntilHeld(key, pattern);
            const reason = `Paused by the rule ${pattern}`;
            await go(page, "services");
            await row(page, "station").getByText("By rule").waitFor();
            assert.equal(await row(page, "payments").getByText("By rule").count(), 0);
            await go(page, "services/station");
            await page.getByText(reason).waitFor();
            if (key === 0) await checkView(page);
            await fact(page, "Paused").getByRole("link", { name: "By rule" }).click();
            await row(page, reason).getByText("Held", { exact: true }).waitFor();
            if (key === 0) await checkView(page);
            await go(page, `invocations/${id}`);
            await status(page, "Held").waitFor();
            await deleteRule(pattern);
            await status(page, "Succeeded").waitFor();
        });
    }
});

scenario("the key of one scope is paused and resumed on the page of limits", async (t) => {
    await serveStations(t);
    const pattern = "key:station@north/7";
    t.after(() => deleteRule(pattern));
    const page = await open(t, "limits");
    const dialog = page.getByRole("dialog");
    await button(page, "Add rule").first().click();
    await dialog.getByLabel("Pattern").fill(pattern);
    await dialog.getByLabel("Paused").check();
    await confirm(page, "Save");
    await row(page, pattern).getByText("Paused").waitFor();
    const held = await sendUntilHeld(7, pattern);
    await cluster.reaches(await cluster.send("station/7/take", 1, { scope: "south" }), "completed");
    await checkView(page);

    await page.getByRole("link", { name: pattern }).click();
    await row(page, `Paused by the rule ${pattern}`).waitFor();
    assert.equal(await row(page, "south").count(), 0);
    await page.getByRole("link", { name: "Open limits" }).click();
    await button(page, `Edit: ${pattern}`).click();
    await dialog.getByLabel("Paused").uncheck();
    await confirm(page, "Save");
    await cluster.reaches(held, "completed");
});
