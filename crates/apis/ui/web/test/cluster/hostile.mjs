import assert from "node:assert/strict";
import { createServer } from "node:http";
import { element, hostile } from "./shop.mjs";
import { button, checkInert, cluster, go, open, row, scenario, status, step, why } from "./site.mjs";

scenario("hostile payloads, keys, steps, errors and state are shown as text", async (t) => {
    const key = encodeURIComponent(hostile);
    const id = await cluster.send(`attack/${key}/run`, element, { headers: { "x-note": hostile } });
    await cluster.reaches(id, "completed");
    const page = await open(t, `invocations/${id}`);
    await status(page, "Failed").waitFor();
    await page.locator("h1", { hasText: hostile }).waitFor();
    await page.locator(".failure-text", { hasText: hostile }).waitFor();
    for (const name of ["Input", hostile]) {
        await step(page, name).locator(".select").click();
        await page.locator(".step-details .payload", { hasText: "dangerouslySetInnerHTML" }).first().waitFor();
        await checkInert(page);
    }
    await go(page, "state/attack");
    await row(page, hostile).click();
    await page.locator("h1", { hasText: hostile }).waitFor();
    await row(page, "element").click();
    await page.locator(".payload", { hasText: "dangerouslySetInnerHTML" }).waitFor();
    await checkInert(page);
    await go(page, `state/attack/${key}?entry=${key}`);
    await page.getByRole("region", { name: "Value" }).getByText("alert(2)").waitFor();
    await checkInert(page);
    await go(page, "invocations?service=attack");
    await row(page, hostile).waitFor();
    await checkInert(page);
});

scenario("keys with a line break, a change of direction or 60,000 characters are escaped and cut", async (t) => {
    const page = await open(t, "overview");
    for (const [key, shown] of [
        ["line\nbreak", "line\\nbreak"],
        ["bill\u202efdp.exe", "bill\\u202efdp.exe"],
        [`long${"x".repeat(60_000)}end`, "xend"],
    ]) {
        const path = `inventory/${encodeURIComponent(key)}`;
        await cluster.reaches(await cluster.send(`${path}/take`, 1), "completed");
        const holder = await cluster.send(`${path}/recount`);
        await cluster.reaches(holder, "suspended");
        const waiting = await cluster.send(`${path}/take`, 1);
        const check = async (place) => {
            await place.getByText(shown).first().waitFor();
            const text = `${await page.title()} ${await page.locator("#app").textContent()}`;
            assert.ok(!text.includes(key), page.url().slice(0, 100));
            assert.ok(text.length < 20_000, `${text.length} characters`);
        };
        for (const view of ["invocations?service=inventory", "state/inventory", `invocations/${waiting}`]) {
            await go(page, view);
            await check(page.locator("main"));
        }
        await check(why(page));
        await button(page, "Cancel").click();
        await check(page.getByRole("dialog"));
        await go(page, `state/${path}`);
        await page.getByRole("region", { name: "Access to the key" }).getByText("1 waiting").waitFor();
        await check(page.locator("h1"));
        await page.getByRole("region", { name: "Value" }).getByText("9", { exact: true }).waitFor();
        await cluster.admin("PATCH", `invocations/${holder}/kill`);
    }
});

/** An endpoint that offers one service with hostile texts. */
async function serveManifest(service) {
    const manifest = { protocolMode: "REQUEST_RESPONSE", minProtocolVersion: 5, maxProtocolVersion: 5 };
    const server = createServer((request, response) => {
        response.setHeader("content-type", "application/vnd.restate.endpointmanifest.v3+json");
        response.setHeader("x-restate-server", hostile.replace(/[^\x20-\x7e]/g, ""));
        response.end(JSON.stringify({ ...manifest, services: [service] }));
    });
    await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
    return server;
}

scenario("names, documentation and address of a hostile endpoint are shown as text", async (t) => {
    const offered = (name, handler) => ({
        name,
        ty: "SERVICE",
        documentation: hostile,
        metadata: { [hostile]: hostile },
        handlers: [{ name: handler, documentation: hostile, metadata: { [hostile]: hostile } }],
    });
    const page = await open(t, "deployments?register=1", { expected: /[45]\d\d/ });
    await page.getByLabel("Use HTTP/1.1").check();
    for (const [name, handler] of [
        [hostile, "run"],
        ["harmless", hostile],
        ["harmless", "run"],
    ]) {
        const server = await serveManifest(offered(name, handler));
        t.after(() => server.close());
        const address = `http://127.0.0.1:${server.address().port}/%3Cimg%20src=x%20onerror=alert(1)%3E`;
        await page.getByLabel("Service URL").fill(address);
        await button(page, "Discover").click();
        const isValid = name === "harmless" && handler === "run";
        await (isValid ? page.locator(".found") : page.locator(".note.red")).waitFor();
        await checkInert(page);
    }
    await button(page, "Register").click();
    await page.locator("h1", { hasText: "onerror" }).waitFor();
    assert.equal(await page.locator("a[href*='onerror']").count(), 0);
    await go(page, "services/harmless?handler=run");
    await page.getByText(hostile).first().waitFor();
    await checkInert(page);
    const { deployments } = await cluster.admin("GET", "deployments");
    const { id } = deployments.find(({ uri }) => uri.includes("onerror"));
    await cluster.admin("DELETE", `deployments/${id}?force=true`);
});
