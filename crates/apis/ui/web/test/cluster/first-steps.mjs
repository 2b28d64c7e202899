import assert from "node:assert/strict";
import { button, cluster, open, row, scenario, shop } from "./site.mjs";

scenario("a fresh server shows how to register the first service", async (t) => {
    // `/` leads to the UI, and its first page is the overview.
    const page = await open(t, "../");
    await page.waitForURL(/\/ui\/overview$/);
    await page.getByText("Cluster healthy").waitFor();
    await page.getByRole("heading", { name: "Register your first service" }).waitFor();
    const command = page.locator("code", { hasText: "curl" });
    assert.match(await command.innerText(), new RegExp(`127.0.0.1:${cluster.nodes[0].admin}/deployments`));
});

scenario("the first services appear without reloading", async (t) => {
    const page = await open(t, "overview");
    await page.getByLabel("Service URL").fill(shop.uri);
    await button(page, "Discover").click();
    await page.locator(".found li", { hasText: "payments" }).getByText("charge").waitFor();
    assert.deepEqual((await cluster.admin("GET", "deployments")).deployments, []);
    await button(page, "Register").click();
    await row(page, "payments").waitFor();
    await page.getByText("No stuck or failed invocations").waitFor();
});
