import assert from "node:assert/strict";
import { checkView } from "../visit.mjs";
import { gate } from "./shop.mjs";
import { cluster, open, scenario, status, step, uiOf } from "./site.mjs";

/** Requests to a dead node, and of nodes that look for a new leader. */
const expected = /ERR_|50[034]/;

scenario("an invocation stays visible while its leader dies, and continues under the next one", async (t) => {
    const id = await cluster.send("checkout/place", "order-8");
    const leader = await cluster.leaderOf(id);
    const page = await open(t, `invocations/${id}`, { node: cluster.nodes.find((node) => node !== leader), expected });
    await step(page, "reserve").waitFor();
    await page.evaluate(() => {
        globalThis.wasEmpty = false;
        const check = () => (globalThis.wasEmpty ||= document.querySelectorAll(".step").length === 0);
        new MutationObserver(check).observe(document.body, { childList: true, subtree: true });
    });
    await cluster.run("kill", leader.name);
    gate("order-8 reserve").resolve("reserved");
    await step(page, "charge card").waitFor();
    gate("order-8 charge").resolve("charged");
    await status(page, "Succeeded").waitFor();
    await page.getByText(new RegExp(`${leader.name} failed. node\\d took over after \\d`)).waitFor();
    assert.equal(await page.evaluate(() => globalThis.wasEmpty), false);
    await checkView(page);
    await cluster.run("start");
});

scenario("a page survives the death of its node, and leads to the others", async (t) => {
    const id = await cluster.send("checkout/wait");
    await cluster.reaches(id, "suspended");
    const [, , node] = cluster.nodes;
    const page = await open(t, `invocations/${id}?step=1`, { node, expected });
    await step(page, "Sleep").waitFor();
    await cluster.run("kill", node.name);
    const bar = page.getByRole("alert").filter({ hasText: `${node.name} has not responded since` });
    await bar.waitFor();
    await step(page, "Sleep").waitFor();
    await page.locator(".stale").first().waitFor();
    const link = await bar.getByRole("link", { name: cluster.nodes[0].name }).getAttribute("href");
    assert.equal(link, uiOf(cluster.nodes[0], `invocations/${id}?step=1`));
    const other = await page.context().newPage();
    await other.goto(link);
    await other.locator(".step-details").waitFor();
    await other.close();
    await cluster.run("start");
    await bar.waitFor({ state: "detached" });
});

scenario("a node that hangs is named, and the others stay live", async (t) => {
    const [first, second] = cluster.nodes;
    await cluster.run("pause", second.name);
    t.after(() => cluster.run("resume", second.name));
    const page = await open(t, "overview", { node: first, expected });
    await page
        .getByText(new RegExp(`${second.name} (is dead|does not answer)`))
        .first()
        .waitFor();
    await page.goto(uiOf(first, "cluster"));
    await page.getByRole("row", { name: second.name }).getByText("No response").waitFor();
    await page.getByRole("row", { name: first.name }).getByText("Active").waitFor();
    await page.getByRole("region", { name: "History" }).getByText(`${second.name} failed`).first().waitFor();
    await checkView(page);
    await cluster.run("resume", second.name);
    await page.getByRole("row", { name: second.name }).getByText("Active").waitFor();
});
