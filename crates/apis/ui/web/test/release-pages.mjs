// Releases, figures, searches and repairs in headless Chromium against the mock: `npm run browser`.
import assert from "node:assert/strict";
import { test } from "node:test";
import { open, row } from "./harness.mjs";
import { checkView } from "./visit.mjs";

const newest = "dp_14HdPHJ9j3xaxarRuSGMyxr";
const older = "dp_15lNk3dHh4I0P0CdYbUf9jr";

const button = (scope, name) => scope.getByRole("button", { name, exact: true });
const dialog = (page) => page.getByRole("dialog");
const status = (page, text) => page.locator(".status-line .badge", { hasText: text });
const why = (page) => page.getByRole("region", { name: "Why is it waiting?" });
const checkInert = async (page) => assert.equal(await page.locator("main img, main script").count(), 0);

test("a deployment on standby is checked, ramped, promoted and rolled back", async (t) => {
    const page = await open(t, "deployments?register=1", { expected: /422/ });
    await page.getByLabel("Service URL").fill("http://localhost:9085");
    await page.getByLabel("Standby").check();
    await button(page, "Discover").click();
    await button(page, "Register").click();
    await status(page, "Standby").waitFor();

    await page.getByLabel("Journals").selectOption("Only unfinished");
    await button(page, "Check").click();
    await page.getByText("Check finished").waitFor();
    await page.getByText("Incompatible 2").waitFor();
    await page.getByText("but the code now does <img").first().waitFor();
    await checkInert(page);

    await button(page, "Ramp").click();
    await dialog(page).getByLabel("Stages").fill("50, 5");
    await button(page, "Start ramp").click();
    await page.getByText("Invalid stages").waitFor();
    await dialog(page).getByLabel("Stages").fill("5% 50%");
    await page.getByLabel("Duration of each stage").fill("soon");
    await button(page, "Start ramp").click();
    await page.getByText("invalid duration 'soon'").waitFor();
    await page.getByLabel("Duration of each stage").fill("1m");
    await button(page, "Start ramp").click();
    await page.getByText("3 of 12 invocations failing").waitFor();
    await page.getByText("The ramp is on hold: checkout/run may fail").waitFor();
    await page.locator(".ramp .tr", { hasText: "checkout/run" }).getByText("9 vs. 227").waitFor();
    await page.locator(".toast").last().waitFor({ state: "detached", timeout: 10_000 });
    await checkView(page);

    await button(page, "Promote").click();
    await button(dialog(page), "Promote").click();
    await status(page, "Current").waitFor();
    await page.goto(page.url().replace(/deployments.*/, "services/checkout"));
    await button(page, "Roll back").click();
    await button(dialog(page), "Roll back").click();
    await page.locator(".tr", { hasText: "shop.internal" }).getByText("100%").waitFor();
    await page.locator(".tr", { hasText: "localhost:9085" }).getByText("Standby").waitFor();
});

test("a known URL says what happens to its traffic, and keeps private services private", async (t) => {
    const page = await open(t, "deployments?register=http://shop-v2.internal:9080/");
    await button(page, "Discover").click();
    await page.getByText("It then receives all new invocations").waitFor();
    await page.getByLabel("Standby").check();
    await button(page, "Discover").click();
    await page.getByText("The traffic stays unchanged").waitFor();
    const stored = page.waitForRequest((request) => request.postData()?.includes(`"dry_run":false`));
    await page.route("**/deployments", (route) =>
        route.request().method() === "POST" ? route.fulfill({ json: { id: older, services: [] } }) : route.fallback(),
    );
    await button(page, "Register").click();
    const { force, keep_private: keepPrivate, standby } = (await stored).postDataJSON();
    assert.deepEqual([force, keepPrivate, standby], [true, true, true]);
});

test("an automatic rollback shows its reason", async (t) => {
    const page = await open(t, "overview");
    await page.route("**/api/v1/traffic", async (route) => {
        const json = await (await route.fetch()).json();
        json.releases.push({ at: new Date(), deployment: older, kind: "rolled-back", reason: "20 of 20 failed" });
        await route.fulfill({ json });
    });
    await page.keyboard.press("4");
    await page.getByText(/shop-v2.* rolled back automatically at .* 20 of 20 failed/).waitFor();
});

test("a check repeats a refused request, and stops on request", async (t) => {
    const page = await open(t, `deployments/${newest}`, { expected: /503/ });
    let hold;
    const second = new Promise((resolve) => (hold = resolve));
    let requests = 0;
    await page.route("**/replays", (route) => {
        requests += 1;
        if (requests > 1) return hold(route);
        return route.fulfill({ status: 503, headers: { "retry-after": "0" }, json: { message: "too many checks" } });
    });
    await button(page, "Check").click();
    const route = await second;
    await button(page, "Stop").click();
    await route.continue();
    await page.getByText("Check stopped early").waitFor();
    assert.equal(requests, 2);
});

test("only compatible invocations move, and the others keep their deployment from being removed", async (t) => {
    const page = await open(t, `deployments/${older}`, { expected: /409/ });
    await button(page, "Move").click();
    await page.getByLabel("Target deployment").selectOption(newest);
    await page.getByLabel("Dry run").check();
    await button(dialog(page), "Check").click();
    await page.getByText("4 of 5 would move").waitFor();
    await button(page, "Move").click();
    await page.getByLabel("Target deployment").selectOption(newest);
    await page.getByLabel("Resume paused").uncheck();
    await button(dialog(page), "Move").click();
    await page.getByText("4 of 5 moved").waitFor();
    await page.getByText("step 1 was Run 'send link'").waitFor();
    await status(page, "Draining").waitFor();
    assert.equal(await page.getByText("can be removed").count(), 0);

    await button(page, "Remove").click();
    await button(dialog(page), "Remove").click();
    await dialog(page).getByText("unfinished invocations need it (1)").waitFor();
    assert.ok(await button(page, "Remove anyway").isDisabled());
    await dialog(page).getByRole("textbox").fill("http://shop-v2.internal:9080/");
    await button(page, "Remove anyway").click();
    await page.getByText("Deployment removed").waitFor();
});

test("the figures of a service are shown by handler and for two ranges", async (t) => {
    const page = await open(t, "services/payments");
    await page.getByText("Failed, last day").waitFor();
    await page.getByRole("img", { name: /^Chart: Failed attempts/ }).waitFor();
    assert.ok((await page.locator(".chart .release").count()) >= 4);
    await page.route("**/figures?last=1h&handler=refund", async (route) =>
        route.fulfill({ json: { ...(await (await route.fetch()).json()), complete: false } }),
    );
    await button(page, "1 hour").click();
    await page.getByLabel("Handler", { exact: true }).selectOption("refund");
    await page.getByText("its part of these figures is missing").waitFor();
    const totals = await page.getByRole("table", { name: "Totals by handler" }).innerText();
    assert.ok(totals.includes("refund") && !totals.includes("charge"), totals);
});

test("an invocation is found by its key and label, exported, and its awakeable is resolved", async (t) => {
    const page = await open(t, "overview");
    await page.locator("#find").fill("A-1042");
    await page.getByRole("option", { name: "signup/A-1042/run" }).click();
    await page.getByRole("link", { name: "customer=C-77" }).click();
    assert.equal(await page.getByLabel("Key or label", { exact: true }).inputValue(), "customer=C-77");
    await row(page, "signup/A-1042/run").click();
    await why(page).getByText("sign_1hQ7").waitFor();
    await page.locator(".step", { hasText: "sign_1hQ7" }).locator(".select").click();
    await checkInert(page);
    await checkView(page);
    const [download] = await Promise.all([page.waitForEvent("download"), button(page, "Export").click()]);
    assert.match(download.suggestedFilename(), /^inv_\w+\.json$/);

    await button(page.locator(".step-details"), "Complete awakeable").click();
    await dialog(page).locator("textarea").fill("approved");
    const resolve = dialog(page).locator("[type=submit]");
    await resolve.click();
    await page.getByText("not valid JSON").waitFor();
    await dialog(page).locator("textarea").fill(`"approved"`);
    const [request] = await Promise.all([page.waitForRequest(/awakeables\/sign_\w+\/resolve$/), resolve.click()]);
    assert.equal(request.postData(), `"approved"`);
    await status(page, "Running").waitFor();
});

test("a list says that it has only a part of the matches", async (t) => {
    const page = await open(t, "invocations");
    await page.route(/invocations\?.*status=succeeded/, async (route) =>
        route.fulfill({ json: { ...(await (await route.fetch()).json()), count: 1300 } }),
    );
    // The name of a filter gains its count when that has loaded.
    await page.getByRole("button", { name: /^Succeeded ?\d/ }).click();
    await page.getByText(/Showing the newest \d+ of 1,300 matches/).waitFor();
});

test("a held call names its rule, and a failed workflow offers no restart", async (t) => {
    const page = await open(t, "invocations?status=active&service=payments");
    await row(page, "Ready").click();
    await page.getByText("Held by the rule service:payments").waitFor();
    await why(page).getByRole("link", { name: "Open limits" }).waitFor();
    await page.goto(page.url().replace(/invocations.*/, "invocations?q=A-1040&status=failed"));
    await row(page, "signup/A-1040/run").click();
    await page.locator(".step", { hasText: "verify" }).locator(".select").click();
    await button(page, "Delete").waitFor();
    await button(page, "Copy link").waitFor();
    assert.equal(await page.getByText("Restart").count(), 0);
});

test("a sleep ends early, and a paused invocation resumes on the latest deployment", async (t) => {
    const page = await open(t, "invocations?status=active&service=shipping");
    await row(page, "Suspended").click();
    await button(page, "End sleep").click();
    await button(dialog(page), "End sleep").click();
    await status(page, "Running").waitFor();
    await page.route("**/why", async (route) => {
        const json = await (await route.fetch()).json();
        json.links[0].actions.push("resume-on-latest");
        await route.fulfill({ json: { ...json, advice: "resume-on-latest" } });
    });
    await page.goto(page.url().replace(/invocations.*/, "invocations?status=paused&service=payments"));
    await row(page, "payments/refund").click();
    await button(page, "Resume on latest").click();
    await page.unrouteAll({ behavior: "wait" });
    const request = page.waitForRequest(/resume\?deployment=latest$/);
    await button(dialog(page), "Resume on latest").click();
    await request;
    await status(page, "Running").waitFor();
});

test("a scheduled call ends as cancelled, although the server deletes it", async (t) => {
    const page = await open(t, "invocations?status=scheduled", { expected: /404/ });
    await row(page, "emails/send").click();
    await button(page, "Start now").waitFor();
    await button(page, "Cancel").click();
    await button(page, "Confirm cancellation").click();
    await status(page, "Cancelled").waitFor();
    await page.reload();
    await status(page, "Cancelled").waitFor();
});

test("all invocations of a filter are counted, then killed", async (t) => {
    const page = await open(t, "invocations?status=active&service=inventory");
    await button(page, "More actions").click();
    await page.getByRole("menuitem", { name: "Kill all" }).click();
    await page.getByRole("dialog", { name: "Kill 4 invocations?" }).getByLabel("Type 4 to confirm").fill("4");
    await button(dialog(page), "Kill").click();
    await page.getByText("Done for 4 of 4 invocations").waitFor();
    await page.getByText("No invocation matches these filters").waitFor();
});
