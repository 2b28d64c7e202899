import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { createReadStream } from "node:fs";
import { eventually } from "./cluster.mjs";
import { ingest } from "./ingest.mjs";
import { hour } from "./shop.mjs";
import { button, cluster, go, open, scenario, step } from "./site.mjs";

/** CI has little time. `INVOCATIONS=100000 npm run cluster` is the full size. */
const invocations = Number(process.env.INVOCATIONS ?? 20_000);
/** 50 pages and some more. The server lists the latest 1000 of each service in each of the 6 partitions. */
const listed = 5400;
const steps = 20_000;
let filling;
let auditing;

async function fill() {
    const target = { service: "checkout", handler: "wait", delay: hour };
    // Partitions accept a stream at different rates, so the last ones have to come after all others.
    for (const count of [invocations - listed, listed])
        await ingest(`http://127.0.0.1:${cluster.nodes[0].ingress}`, { ...target, count });
}

async function checkDownload(page, payload, expected) {
    const [download] = await Promise.all([page.waitForEvent("download"), payload.getByLabel("Download").click()]);
    const hash = createHash("sha256");
    for await (const chunk of createReadStream(await download.path())) hash.update(chunk);
    assert.equal(hash.digest("hex"), createHash("sha256").update(expected).digest("hex"));
}

scenario("large payloads and state values show their beginning and are downloaded whole", async (t) => {
    // Both complete while the other scenarios of this file begin.
    filling = fill();
    auditing = await cluster.send("inventory/E-1/audit", steps);
    const text = "0123456789".repeat(2_000_000);
    const id = await cluster.send("attack/large/echo", text);
    await cluster.reaches(id, "completed");
    const page = await open(t, `invocations/${id}?step=0`);
    const input = page.getByRole("region", { name: "Input", exact: true });
    await input.getByText("20 MB").waitFor();
    await input.getByText("Showing the first 64 kB").waitFor();
    assert.ok((await input.locator("pre").innerText()).length < 70_000);
    await checkDownload(page, input, JSON.stringify(text));

    const stored = await cluster.send("inventory/D-1/large", 30_000_000);
    await cluster.reaches(stored, "completed");
    await go(page, "state/inventory/D-1?entry=image");
    const value = page.getByRole("region", { name: "Value" });
    await value.getByText("30 MB").waitFor();
    assert.ok((await value.locator("pre").innerText()).length < 70_000);
    assert.ok(await button(page, "Edit").isDisabled());
    await checkDownload(page, value, `"${"x".repeat(30_000_000)}"`);
});

scenario("a long journal shows its first steps, and its end with one key", async (t) => {
    await cluster.reaches(auditing, "completed");
    const page = await open(t, `invocations/${auditing}`);
    await step(page, "Set state").waitFor();
    await button(page, "Load more steps").waitFor({ state: "attached" });
    assert.ok((await page.locator(".step").count()) < 100);
    await page.keyboard.press("End");
    await step(page, "Output").waitFor();
    await page.getByText(`${(steps + 2).toLocaleString("en")} steps`).waitFor();
    assert.ok((await page.locator(".step").count()) < 100);
});

scenario("a list of many invocations stays fluent", async (t) => {
    await filling;
    const page = await open(t, "invocations?status=scheduled&service=checkout");
    const list = page.getByRole("table", { name: "Invocations" });
    const rows = async () => Number(await list.getAttribute("aria-rowcount")) - 1;
    await eventually("the first rows", async () => (await rows()) >= 100);
    for (let loaded = 100; loaded < 5000;) {
        loaded = await eventually(`more than ${loaded} rows`, async () => {
            await page.keyboard.press("End");
            const now = await rows();
            return now > loaded && now;
        });
    }
    // Only visible rows are part of the document, however many are loaded.
    assert.ok((await list.getByRole("row").count()) < 100);
    await page.keyboard.press("/");
    await page.keyboard.type("checkout");
    await page.getByRole("option", { name: "checkout" }).first().waitFor();
});

const run = async (page, query) => {
    await page.getByRole("textbox", { name: "Query" }).fill(query);
    await page.keyboard.press("Control+Enter");
};

scenario("a query shows its first rows, errors in their line, and stops with Esc", async (t) => {
    const page = await open(t, "sql", { expected: /400|500/ });
    await page.getByText("Queries cannot change anything").waitFor();
    await button(page, "sys_invocation").waitFor();
    await run(page, "select * from sys_invocation");
    await page.getByText("More rows exist").waitFor();
    const grid = page.getByRole("table", { name: "Result" });
    assert.ok((await grid.getByRole("row").count()) < 100);
    await grid.evaluate((element) => element.scrollTo(0, element.scrollHeight));
    await grid.getByRole("button", { name: "1,000" }).waitFor();
    await run(page, "select id\nform sys_invocation");
    await page.getByText("Line 2:").waitFor();
    assert.equal(await page.locator(".editor pre").textContent(), "select id\nform sys_invocation\n");
    await button(page, "Show").click();
    assert.equal(await page.evaluate(() => getSelection().toString()), "sys_invocation");
    await run(page, "select 1\nfrom nothing");
    await page.getByText("Line 2:").waitFor();
    await page.getByText("'restate.public.nothing' not found").waitFor();
    await run(page, "update sys_invocation set status = 'completed'");
    await page.getByText("queries are read-only").waitFor();

    // Joins for longer than the server allows. If it read a column, a fast machine would run out of memory first.
    const endless = "select count(*) from sys_journal a, sys_journal b, sys_journal c";
    await run(page, endless);
    await page.getByText("the query timed out after 5s").waitFor();
    // More queries than run at a time, so that each has to free its place.
    for (let number = 0; number < 20; number++) {
        const [request] = await Promise.all([page.waitForRequest("**/query"), run(page, endless)]);
        await page.getByText("Running for").waitFor();
        await Promise.all([
            page.waitForEvent("requestfailed", (ended) => ended === request),
            page.keyboard.press("Escape"),
        ]);
        assert.match(request.failure().errorText, /ABORTED/);
        await button(page, "Run").waitFor();
    }
    await run(page, "select 42 as answer");
    await grid.getByText("42").waitFor();
});
