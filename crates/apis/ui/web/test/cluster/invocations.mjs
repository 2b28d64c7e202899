import assert from "node:assert/strict";
import { eventually } from "./cluster.mjs";
import { defects, gate } from "./shop.mjs";
import { act, button, cluster, confirm, open, row, scenario, serve, shop, status, step, why } from "./site.mjs";

scenario("the steps of a running invocation appear, and its open bar grows", async (t) => {
    const id = await cluster.send("checkout/place", "order-1");
    const page = await open(t, `invocations/${id}`);
    await step(page, "validate").waitFor();
    await step(page, "reserve").waitFor();
    const bar = step(page, "reserve").locator(".bar.open");
    const width = () => bar.evaluate((element) => parseFloat(element.style.width));
    const before = await width();
    await eventually("the bar grows", async () => (await width()) > before);
    gate("order-1 reserve").resolve("reserved");
    await step(page, "charge card").waitFor();
    gate("order-1 charge").resolve("charged");
    await status(page, "Succeeded").waitFor();
    await step(page, "charge card").locator(".select").click();
    await page.locator(".payload", { hasText: `"charged"` }).waitFor();
});

scenario("an invocation whose service is down says so, and completes when the service is back", async (t) => {
    const id = await cluster.send("checkout/place", "order-2");
    const page = await open(t, `invocations/${id}`);
    await step(page, "reserve").waitFor();
    await shop.close();
    await status(page, "Retrying").waitFor();
    await page.locator(".status-line", { hasText: "Next attempt" }).waitFor();
    await page.locator(".failure-text", { hasText: /refused/i }).waitFor();
    await page.locator(".bar.failing").first().waitFor();
    gate("order-2 reserve").resolve("reserved");
    gate("order-2 charge").resolve("charged");
    await shop.listen();
    await status(page, "Succeeded").waitFor();
});

scenario("called invocations open inside the timeline, and the way back returns to them", async (t) => {
    const id = await cluster.send("checkout/order", "order-3");
    await cluster.reaches(id, "completed");
    const page = await open(t, `invocations/${id}`);
    await button(page, "Open all calls").click();
    await step(page, "Set state").waitFor();
    const left = async (text) => (await step(page, text).locator(".bar").first().boundingBox()).x;
    assert.ok((await left("authorize")) <= (await left("capture")));
    assert.ok((await left("capture")) <= (await left("inventory/A-1031/take")));
    await step(page, "payments/charge").locator("button.toggle").click();
    await step(page, "capture").waitFor({ state: "detached" });
    await step(page, "payments/charge").locator("button.toggle").click();
    await step(page, "payments/charge").locator(".select").click();
    await page.locator(".step-details").getByText("receipt").waitFor();
    await button(page, "Open invocation").click();
    await page.locator("h1", { hasText: "payments/charge" }).waitFor();
    await page.getByRole("link", { name: "checkout/order" }).waitFor();
    await page.goBack();
    await step(page, "capture").waitFor();
});

scenario("an invocation is paused, resumed, cancelled and killed, and a refusal is explained", async (t) => {
    const id = await cluster.send("checkout/wait");
    const page = await open(t, `invocations/${id}`, { expected: /40[49]/ });
    await step(page, "Sleep").waitFor();
    await button(page, "More actions").click();
    await page.getByRole("menuitem", { name: "Kill", exact: true }).click();
    await page.getByText("cannot clean up").waitFor();
    await page.keyboard.press("Escape");
    await page.getByRole("dialog").waitFor({ state: "detached" });
    await act(page, "Pause");
    await page.locator(".toast", { hasText: "Pause requested" }).waitFor();
    await status(page, "Paused").waitFor();
    await act(page, "Resume");
    await page.getByText(/Sleeping, wakes up/).waitFor();
    await button(page, "Cancel").click();
    await page.getByText("Handlers receive a cancellation").waitFor();
    await button(page, "Confirm cancellation").click();
    await status(page, "Cancelled").waitFor();

    const other = await cluster.send("checkout/wait");
    await page.goto(page.url().replace(id, other));
    await step(page, "Sleep").waitFor();
    // The page does not learn in time that somebody else ended the invocation.
    await button(page, "Cancel").waitFor();
    await page.route(/\/(query|watch|why)\b/, () => {});
    await cluster.admin("PATCH", `invocations/${other}/kill`);
    await cluster.reaches(other, "completed");
    await act(page, "Pause");
    await page.locator(".toast.red").waitFor();
    await page.unrouteAll();
    await page.reload();
    await status(page, "Killed").waitFor();
});

scenario("a failed invocation restarts from one of its steps", async (t) => {
    const id = await cluster.send("checkout/refuse", "order-4");
    const page = await open(t, `invocations/${id}?step=3`);
    await step(page, "ship").waitFor();
    assert.ok(await button(page, "Restart from here").isDisabled());
    await page.getByText("Only completed invocations can be restarted.").waitFor();
    gate("order-4 ship").resolve("shipped");
    await status(page, "Failed").waitFor();
    const receipt = (await page.locator(".failure-text").innerText()).match(/receipt of order-4 [\d.]+/)[0];
    await button(page, "Restart from here").click();
    await page.getByRole("dialog").getByRole("button", { name: "Restart from here" }).click();
    await page.locator(".toast").getByRole("link").click();
    await page.waitForURL((url) => !url.pathname.includes(id));
    const started = page.url().match(/inv_\w+/)[0];
    await status(page, "Failed").waitFor();
    // The first step did not run again.
    assert.ok((await page.locator(".failure-text").innerText()).includes(receipt));
    const linkTo = (other) => page.locator(".facts").getByRole("link", { name: other.slice(-8) });
    await linkTo(id).click();
    await page.waitForURL((url) => url.pathname.includes(id));
    await linkTo(started).waitFor();
});

scenario("a call that waits for a busy key names the invocation that holds it", async (t) => {
    const holder = await cluster.send("inventory/B-2207/recount");
    await cluster.reaches(holder, "suspended");
    const id = await cluster.send("inventory/B-2207/take", 1);
    const page = await open(t, `invocations/${id}`);
    await why(page)
        .getByText(/needs exclusive access to key B-2207, which is held by/)
        .waitFor();
    await why(page)
        .getByText(/inventory\/B-2207\/recount sleeps and wakes up/)
        .waitFor();
    await why(page).getByRole("link", { name: "inventory/B-2207/recount" }).first().click();
    await page.waitForURL((url) => url.pathname.includes(holder));
    await act(page, "Kill");
    await status(page, "Killed").waitFor();
    await cluster.reaches(id, "completed");
});

scenario("paused invocations continue on a new deployment, and those that cannot say why", async (t) => {
    const ids = await Promise.all(Array.from({ length: 200 }, () => cluster.send("checkout/place", "order-5")));
    await eventually("all run", async () => {
        const [{ n }] = await cluster.query(
            "select count(*) as n from sys_invocation where target = 'checkout/place' and status = 'running' and journal_size > 3",
        );
        return n === 200;
    });
    const { failed } = await cluster.admin("POST", "internal/invocations_batch_operations/pause", {
        invocation_ids: ids,
    });
    assert.deepEqual(failed, []);
    const { id: deployment } = await cluster.admin("POST", "deployments", { uri: (await serve(t)).uri });

    const page = await open(t, "invocations?status=paused");
    const list = page.getByRole("table", { name: "Invocations" });
    // The list loads more invocations on scrolling.
    await eventually("all are listed", async () => {
        await page.mouse.wheel(0, 100_000);
        return Number(await list.getAttribute("aria-rowcount")) > 200;
    });
    await page.getByLabel("Select all").check();
    await page.getByText("200 selected").waitFor();
    await button(page, "Resume").click();
    const gone = ids.slice(0, 2);
    for (const id of gone) await cluster.admin("PATCH", `invocations/${id}/kill`);
    await page.getByLabel("Continue on the latest deployment").check();
    await confirm(page, "Resume");
    await page.getByText("Done for 198 invocations").waitFor();
    const refused = page.getByRole("dialog", { name: "2 invocations could not be changed" });
    for (const id of gone) await refused.getByText(id.slice(-8)).waitFor();
    await page.keyboard.press("Escape");

    await page.keyboard.press("4");
    await row(page, shop.uri).click();
    await page.getByText("Nothing runs here. The deployment can be removed.").waitFor();
    gate("order-5 reserve").resolve("reserved");
    gate("order-5 charge").resolve("charged");
    await eventually("all complete", async () => {
        const [{ n }] = await cluster.query(
            `select count(*) as n from sys_invocation where pinned_deployment_id = '${deployment}' and completion_result = 'success'`,
        );
        return n === 198;
    });
});

scenario("failures since a deployment continue together on the next one", async (t) => {
    const ids = await Promise.all(Array.from({ length: 3 }, () => cluster.send("checkout/invoice")));
    for (const id of ids) await cluster.reaches(id, "backing-off");
    defects.invoice = false;
    const { id: deployment } = await cluster.admin("POST", "deployments", { uri: (await serve(t)).uri });

    const page = await open(t, "overview");
    await page.locator(".incident", { hasText: "no tax rate for 2027" }).getByText("3 retrying").waitFor();
    await page
        .getByRole("region", { name: "Needs attention" })
        .getByRole("link", { name: /View (all|stuck)/ })
        .click();
    const since = page.locator("option", { hasText: shop.uri });
    await page.getByLabel("Created").selectOption(await since.getAttribute("value"));
    await row(page, "checkout/invoice").waitFor();
    await page.getByLabel("Select all").check();
    await page.getByText("3 selected").waitFor();
    await button(page, "Resume").click();
    await page.getByLabel("Continue on the latest deployment").check();
    await confirm(page, "Resume");
    await page.getByText("Done for 3 invocations").waitFor();
    for (const id of ids) await cluster.reaches(id, "completed");
    const moved = await cluster.query(
        `select id from sys_invocation where target = 'checkout/invoice' and pinned_deployment_id = '${deployment}'`,
    );
    assert.equal(moved.length, 3);
});

scenario("all invocations of a filter are counted, then killed", async (t) => {
    for (const key of [1, 2, 3, 4])
        await cluster.reaches(await cluster.send(`inventory/K-${key}/recount`), "suspended");
    const page = await open(t, "invocations?status=active&service=inventory");
    await button(page, "More actions").click();
    await page.getByRole("menuitem", { name: "Kill all" }).click();
    await page.getByRole("dialog", { name: "Kill 4 invocations?" }).getByLabel("Type 4 to confirm").fill("4");
    await confirm(page, "Kill");
    await page.getByText("Done for 4 of 4 invocations").waitFor();
    await page.getByText("No invocation matches these filters").waitFor();
});
