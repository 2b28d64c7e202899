// What an operator must not miss or misread: triggered runs, cancellations, paused queues and expiring failures.
import assert from "node:assert/strict";
import { checkView } from "../visit.mjs";
import { eventually } from "./cluster.mjs";
import { hostile, hour, sdk } from "./shop.mjs";
import { button, checkInert, cluster, confirm, deploy, fact, go, open, row, scenario, status } from "./site.mjs";

async function fail(_, message) {
    throw new sdk.TerminalError(message);
}

const attention = (page) => page.getByRole("region", { name: "Needs attention" });

scenario("a schedule links to its triggered runs, also after a reload", async (t) => {
    const handlers = { run: fail };
    await deploy(t, sdk.service({ name: "digest", handlers }), sdk.workflow({ name: "closing", handlers }));
    const page = await open(t, "schedules");
    const runs = page.getByRole("region", { name: "Triggered runs" });
    for (const service of ["digest", "closing"]) {
        const definition = { service, handler: "run", payload: "no recipients", cron: ["@yearly"] };
        for (const name of [service, `${service}-2`]) await cluster.admin("PUT", `schedules/${name}`, definition);
        await cluster.admin("POST", `schedules/${service}-2/trigger`);
        await go(page, `schedules/${service}`);
        await button(page, "Run now").click();
        await row(runs, "no recipients").getByText("Failed").waitFor();
        if (service === "digest") await checkView(page);

        // Neither a scheduled time nor the run of another schedule counts as triggered.
        await cluster.admin("POST", `schedules/${service}/backfill`, {
            from: "2024-12-31T00:00:00Z",
            until: "2025-01-02T00:00:00Z",
        });
        await page.getByRole("table", { name: "Latest runs" }).getByText("Failed").waitFor();
        await page.reload();
        await row(runs, "no recipients").waitFor();
        assert.equal(await runs.locator(".tbody .tr").count(), 1);
        await row(runs, "no recipients").click();
        await status(page, "Failed").waitFor();
        const id = page.url().split("/").at(-1);
        const shown = await cluster.abide("schedules", "show", service);
        assert.match(shown, new RegExp(`TRIGGERED RUNS.*\\n.* failed +${id} .*no recipients\\n$`));
    }
});

scenario("cancellations are counted apart from failures", async (t) => {
    const handlers = { save: fail, wait: async (ctx) => ctx.sleep(hour) };
    await deploy(t, sdk.object({ name: "draft", handlers, options: { inactivityTimeout: 0 } }));
    for (let edit = 0; edit < 9; edit++) {
        const id = await cluster.send("draft/ada/save", "", { delay: "1h" });
        await cluster.admin("PATCH", `invocations/${id}/cancel`);
    }
    const started = await cluster.send("draft/ada/wait");
    await cluster.reaches(started, "suspended");
    await cluster.admin("PATCH", `invocations/${started}/cancel`);
    await cluster.reaches(await cluster.send("draft/ada/save", "the disk is full"), "completed");

    const page = await open(t, "services/draft");
    await fact(page, "Cancelled, last day").getByText("10", { exact: true }).waitFor();
    await checkView(page);
    await fact(page, "Failed, last day").getByRole("link", { name: "1", exact: true }).click();
    await button(page, "Failed or cancelled 2").waitFor();
    await row(page, "the disk is full").getByText("Failed").waitFor();
    await go(page, "services/draft/keys");
    await row(page, "ada").waitFor();
    const cells = await row(page, "ada").getByRole("cell").allInnerTexts();
    assert.deepEqual(cells.slice(1, 6), ["–", "0", "0", "1", "1"]);
});

scenario("a paused queue needs attention until it is resumed", async (t) => {
    await deploy(t, sdk.service({ name: "thumbnails", handlers: { make: async () => {} } }));
    const pattern = "service:thumbnails";
    await cluster.admin("PATCH", "limits/rules", [{ pattern, paused: true, description: hostile }]);
    // A new rule takes a moment to reach the leaders, so some calls may pass.
    await eventually("120 calls wait", async () => {
        const waiting = await cluster.query(
            "select id from sys_invocation where target = 'thumbnails/make' and status <> 'completed'",
        );
        for (let count = waiting.length; count < 120; count++) await cluster.send("thumbnails/make");
        const held = await cluster.query(`select id from sys_invocation where waits_for_rule = '${pattern}'`);
        return held.length === 120;
    });
    const page = await open(t, "overview");
    const queue = page.locator(".incident", { hasText: `Paused by the rule ${pattern}` });
    await attention(page).getByText("120 waiting").waitFor();
    await queue.getByText(hostile).waitFor();
    await checkInert(page);
    await checkView(page);
    await go(page, "invocations?status=attention");
    await queue.getByText("120 waiting").waitFor();
    await button(page, "Stuck 120").waitFor();
    await checkView(page);
    await queue.getByRole("link", { name: pattern }).click();
    await row(page, "thumbnails/make").getByText("Held").waitFor();
    await go(page, "overview");
    await queue.waitFor();
    await cluster.abide("limits", "resume", pattern);
    await queue.waitFor({ state: "detached" });

    await cluster.reaches(await cluster.send("thumbnails/make", null, { scope: "acme" }), "completed");
    const [{ id }] = await cluster.query("select id from sys_vqueue_meta where scope = 'acme'");
    await cluster.admin("POST", `vqueues/${id}/pause`);
    await cluster.send("thumbnails/make", null, { scope: "acme" });
    await page.locator(".incident", { hasText: "acme" }).getByText("The queue of the scope is paused").waitFor();
    await cluster.admin("POST", `vqueues/${id}/resume`);
});

scenario("a pause changes no limit, and a new limit changes no pause", async (t) => {
    await cluster.admin("PUT", "limits/rules", [
        { pattern: "*", limits: { concurrency: 1 } },
        { pattern: "vip", limits: {}, description: "pays more" },
    ]);
    const stored = async (pattern) => (await cluster.query(`select * from sys_rules where pattern = '${pattern}'`))[0];
    const page = await open(t, "limits");
    const dialog = page.getByRole("dialog");
    const edit = async (pattern, change) => {
        await page.reload();
        await button(page, `Edit: ${pattern}`).click();
        await change();
        await confirm(page, "Save");
        await dialog.waitFor({ state: "detached" });
    };
    await button(page, "Add rule").click();
    await dialog.getByLabel("Pattern").fill("noisy");
    await dialog.getByLabel("Paused").check();
    await confirm(page, "Save");
    await row(page, "noisy").getByText("inherited").waitFor();
    await checkView(page);
    await edit("noisy", () => dialog.getByLabel("Description").fill("floods the queue"));
    assert.equal((await stored("noisy")).inherits, true);
    await edit("noisy", () => dialog.getByLabel("Paused").uncheck());
    await row(page, "noisy").waitFor({ state: "detached" });

    await edit("vip", () => dialog.getByLabel("Paused").check());
    await edit("vip", () => dialog.getByLabel("Description").clear());
    await edit("vip", () => dialog.getByLabel("Paused").uncheck());
    await row(page, "vip").getByText("none").waitFor();
    assert.ok(!(await stored("vip")).description);

    await cluster.abide("limits", "pause", "vip", "--until", "1h");
    const before = await stored("vip");
    await edit("vip", () => dialog.getByLabel("Concurrency").fill("5"));
    const after = await stored("vip");
    assert.deepEqual([after.concurrency, after.paused, after.closed_until], [5, false, before.closed_until]);
});

scenario("an incident shows a real message, and its failures are kept for a week", async (t) => {
    await deploy(t, sdk.service({ name: "sync", handlers: { push: fail } }));
    for (const code of [401, 503]) await cluster.send("sync/push", `Request failed with status code ${code}`);
    const page = await open(t, "overview");
    await attention(page)
        .getByText(/For example: .*status code (401|503)/)
        .waitFor();
    await checkView(page);
    const later = await cluster.send("sync/push", "down");
    await cluster.reaches(later, "completed");
    await go(page, `invocations/${later}`);
    await fact(page, "Expires")
        .getByText(/^in [67]d/)
        .waitFor();
    assert.equal(await fact(page, "Journal expires").count(), 0);
});
