import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { createServer, request as send } from "node:http";
import { join } from "node:path";
import { Cluster, built } from "./cluster.mjs";
import { button, cluster, go, open, row, scenario, status, step } from "./site.mjs";

scenario("the keyboard is enough", async (t) => {
    const id = await cluster.send("checkout/order", "order-9");
    await cluster.reaches(id, "completed");
    const page = await open(t, "overview");
    const press = (key) => page.keyboard.press(key);
    const find = async (text) => {
        await press("/");
        await page.keyboard.type(text);
        await press("Enter");
    };
    const dialog = page.getByRole("dialog");
    await press("?");
    await page.getByRole("dialog", { name: "Shortcuts" }).waitFor();
    await press("Escape");
    await dialog.waitFor({ state: "detached" });

    await press("2");
    await page.locator("h1", { hasText: "Invocations" }).waitFor();
    await row(page, "checkout/order").locator("a.cover").focus();
    await press("Enter");
    await step(page, "Input").locator(".select").focus();
    await press("ArrowDown");
    await press("Enter");
    await page.locator(".step-details").waitFor();
    await press("/");
    await page.keyboard.type("inventory/x");
    await press("ArrowDown");
    await press("Enter");
    await page.waitForURL(/invocations\?service=inventory&key=x$/);

    await find(id);
    await step(page, "inventory").locator(".select").focus();
    await press("ArrowUp");
    assert.ok(await page.evaluate(() => document.activeElement.matches(":focus-visible")));
    // The control before a call opens the called invocation.
    await press("Shift+Tab");
    await press("Enter");
    await step(page, "capture").waitFor();
    await press("Tab");
    await press("Enter");
    await page.locator(".step-details").waitFor();
    await button(page, "Restart from here").focus();
    await press("Enter");
    await dialog.waitFor();
    await press("Enter");
    await page.locator(".toast").getByRole("link").focus();
    await press("Enter");
    await page.waitForURL((url) => !url.pathname.includes(id));

    await find(await cluster.send("checkout/wait"));
    await button(page, "Cancel").focus();
    await press("Enter");
    await dialog.waitFor();
    await press("Escape");
    await dialog.waitFor({ state: "detached" });
    await page.waitForFunction(() => document.activeElement.textContent === "Cancel");
    await press("Enter");
    await dialog.waitFor();
    await press("Enter");
    await status(page, "Cancelled").waitFor();
});

/** A balancer that gives each request to the next node, under a path prefix like nginx. */
async function balance(t, nodes = cluster.nodes) {
    let next = 0;
    const server = createServer((request, response) => {
        const { admin: port } = nodes[next++ % nodes.length];
        const { method, headers, url } = request;
        const path = url.replace(/^\/abide/, "");
        const forwarded = send({ host: "127.0.0.1", port, method, path, headers }, (answer) => {
            response.writeHead(answer.statusCode, answer.headers);
            answer.pipe(response);
        });
        forwarded.on("error", () => response.destroy());
        response.on("close", () => forwarded.destroy());
        request.pipe(forwarded);
    });
    await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
    t.after(() => {
        server.closeAllConnections();
        server.close();
    });
    return `http://127.0.0.1:${server.address().port}/abide`;
}

scenario("links open the same view on other nodes and behind a balancer", async (t) => {
    const id = await cluster.send("checkout/order", "order-7");
    await cluster.reaches(id, "completed");
    await cluster.send("checkout/wait", undefined, { delay: "1h" });
    const proxy = await balance(t);
    for (const place of [{ node: cluster.nodes[2] }, { origin: proxy }]) {
        const page = await open(t, "invocations?status=scheduled&service=checkout", place);
        await page.getByRole("button", { name: "Scheduled", pressed: true }).waitFor();
        assert.equal(await page.getByLabel("Service", { exact: true }).inputValue(), "checkout");
        await row(page, "checkout/wait").waitFor();
        await go(page, `invocations/${id}?step=1`);
        await page.locator(".step-details").getByText("receipt").waitFor();
        const query = "select 'ü & #' -- 100%\nfrom state";
        await go(page, `sql#sql=${encodeURIComponent(query)}`);
        assert.equal(await page.getByRole("textbox", { name: "Query" }).inputValue(), query);
        await page.getByRole("textbox", { name: "Query" }).fill("select 2");
        await page.waitForURL(/\/ui\/sql#sql=select%202$/);
    }
});

scenario("reloading always gives a whole page while a balancer mixes versions", async (t) => {
    // The UI of the last release. It needs no data of the cluster.
    const lastRelease = new URL("../../../../../../tests/compatibility/last-release", import.meta.url);
    const programs = join(built, "../released", readFileSync(lastRelease, "utf8").trim());
    assert.ok(existsSync(programs), `${programs} is missing; run scripts/released-programs`);
    const older = await Cluster.start(1, { programs });
    t.after(() => older.stop());
    const origin = await balance(t, [...cluster.nodes, ...older.nodes]);
    // The older node can lack newer columns and routes, and the page works without them.
    const page = await open(t, "services", { origin, expected: /40[04]/ });
    const missing = [];
    page.on("response", (response) => response.status() === 404 && missing.push(response.url()));
    for (let time = 0; time < 50; time++) {
        await page.reload({ waitUntil: "commit" });
        await page.getByRole("heading", { name: "Services" }).waitFor();
    }
    const missingFiles = missing.filter((url) => !url.includes("/api/v1/"));
    assert.deepEqual(missingFiles, []);
});
