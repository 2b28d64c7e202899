// The pages for operators in headless Chromium against the mock. Run by `npm run browser`.
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { chromium } from "playwright-core";
import { serve } from "../dev/server.mjs";

let browser;
const servers = new Map();

before(async () => {
    browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium" });
    for (const scenario of ["typical", "large", "failover", "empty"])
        servers.set(scenario, await serve(["--port", "0", "--mock", scenario]));
});

after(async () => {
    await browser?.close();
    for (const server of servers.values()) {
        server.closeAllConnections();
        server.close();
    }
});

async function open(t, path, scenario = "typical") {
    const context = await browser.newContext({ viewport: { width: 1280, height: 800 } });
    const page = await context.newPage();
    page.setDefaultTimeout(5000);
    const errors = [];
    page.on("pageerror", (error) => errors.push(error.stack));
    t.after(async () => {
        await context.close();
        assert.deepEqual(errors, []);
    });
    await page.goto(`http://127.0.0.1:${servers.get(scenario).address().port}/ui/${path}`);
    return page;
}

const tableRow = (page, text) => page.getByRole("row", { name: text });

test("a node that does not respond is shown as such, and the others stay live", async (t) => {
    const page = await open(t, "cluster", "failover");
    await tableRow(page, "node2").getByText("No response").waitFor();
    await tableRow(page, "node1").getByText("Active").waitFor();
    await page.getByRole("region", { name: "History" }).getByText("node2 failed").first().waitFor();
});

test("a cluster of one node says what replication would give", async (t) => {
    const page = await open(t, "cluster", "empty");
    await page.getByText("With three nodes, every record is on two disks").waitFor();
});

test("draining a node shows its effects before anything changes", async (t) => {
    const page = await open(t, "cluster");
    await page.getByRole("button", { name: "Drain: node3" }).click();
    const dialog = page.getByRole("dialog");
    await dialog.getByText("8 leaders, 24 replicas").waitFor();
    await page.keyboard.press("Escape");
    await dialog.waitFor({ state: "detached" });
    await tableRow(page, "node3").getByText("Active").waitFor();
    await page.getByRole("button", { name: "Drain: node3" }).click();
    await dialog.getByRole("button", { name: "Drain" }).click();
    await tableRow(page, "node3").getByText("Draining").waitFor();
});

test("a partition gets another leader", async (t) => {
    const page = await open(t, "cluster?partition=0");
    await tableRow(page, "node2").getByRole("button", { name: "Make leader" }).click();
    await page.getByRole("dialog").getByText("node2 takes over from node1").waitFor();
    await page.getByLabel("Keep it there after balancing, too").check();
    await page.getByRole("dialog").getByRole("button", { name: "Make leader" }).click();
    await page.getByRole("button", { name: "Partition 0. node1: Follower, node2: Leader" }).waitFor();
    const pinned = page.getByText("node2 leads this partition whenever it can.");
    await pinned.waitFor();
    await page.getByRole("button", { name: "Allow other leaders" }).click();
    await pinned.waitFor({ state: "detached" });
});

async function runSql(page, query) {
    await page.getByRole("textbox", { name: "Query" }).fill(query);
    await page.keyboard.press("Control+Enter");
}

test("a large result stops after 1000 rows and draws only some", async (t) => {
    const page = await open(t, "sql", "large");
    await runSql(page, "select * from sys_invocation");
    await page.getByText("More rows exist").waitFor();
    const grid = page.getByRole("table", { name: "Result" });
    assert.ok((await grid.getByRole("row").count()) < 100);
    await grid.evaluate((element) => element.scrollTo(0, element.scrollHeight));
    await grid.getByRole("button", { name: "1,000" }).waitFor();
});

test("Esc ends a query and its request", async (t) => {
    const page = await open(t, "sql");
    await page.getByText("Queries cannot change anything").waitFor();
    await page.getByRole("button", { name: "sys_invocation" }).waitFor();
    // The server never answers.
    await page.route("**/query", () => {});
    const asked = page.waitForRequest("**/query");
    const ended = page.waitForEvent("requestfailed");
    await runSql(page, "select 1");
    await asked;
    await page.getByText("Running for").waitFor();
    await page.keyboard.press("Escape");
    assert.match((await ended).failure().errorText, /ABORTED/);
    await page.getByRole("button", { name: "Run", exact: true }).waitFor();
});

test("an error is at its line, and a change is refused", async (t) => {
    const page = await open(t, "sql");
    await runSql(page, "select id\nform sys_invocation");
    await page.getByText("Line 2:").waitFor();
    await page.getByRole("button", { name: "Show" }).click();
    assert.equal(await page.evaluate(() => getSelection().toString()), "form");
    await runSql(page, "update sys_invocation set status = 'x'");
    await page.getByRole("alert").getByText("not supported").waitFor();
});

test("a link to a query holds its text in the fragment", async (t) => {
    const query = "select 'ü & #' -- 100%\nfrom state";
    const page = await open(t, `sql#sql=${encodeURIComponent(query)}`);
    const editor = page.getByRole("textbox", { name: "Query" });
    await editor.waitFor();
    assert.equal(await editor.inputValue(), query);
    await editor.fill("select 2");
    await page.waitForURL(/\/ui\/sql#sql=select%202$/);
});

test("a rule is added, rejected in words, and deleted", async (t) => {
    const page = await open(t, "limits");
    await page.getByRole("button", { name: "Add rule" }).click();
    const dialog = page.getByRole("dialog");
    await dialog.getByLabel("Pattern").fill("acme");
    await dialog.getByLabel("Concurrency").fill("5");
    await dialog.getByRole("button", { name: "Save" }).click();
    await dialog.getByText("exists").waitFor();
    await dialog.getByLabel("Pattern").fill("acme/exports");
    await dialog.getByRole("button", { name: "Save" }).click();
    await page.getByRole("button", { name: "Delete: acme/exports" }).click();
    await dialog.getByRole("button", { name: "Delete" }).click();
    await page.getByRole("button", { name: "Delete: acme/exports" }).waitFor({ state: "detached" });
});

test("a topic is subscribed to a handler", async (t) => {
    const page = await open(t, "kafka");
    await page.getByRole("button", { name: "Add subscription" }).click();
    const dialog = page.getByRole("dialog");
    await dialog.getByLabel("Topic").fill("cancelled");
    await dialog.getByLabel("Handler").selectOption("checkout/refund");
    await dialog.getByRole("button", { name: "Create" }).click();
    await tableRow(page, "orders/cancelled").getByText("refund").waitFor();
});

test("a finished run shows the failover and the steps that took the time", async (t) => {
    const page = await open(t, "invocations?service=checkout");
    await page.locator(".tbody .tr", { hasText: "report" }).locator("a.cover").click();
    await page.getByText(/node2 failed\. node3 took over after \d+ms/).waitFor();
    await page.getByText(/draw charts took \d+% of the time/).waitFor();
    assert.equal(await page.locator(".step.off-path").count(), 2);
    await page.getByRole("checkbox", { name: "Critical path" }).uncheck();
    assert.equal(await page.locator(".step.off-path").count(), 0);
});
