// Three releases of a workflow while its invocations are in flight: an incompatible one, a broken one and a good one.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { checkView } from "../visit.mjs";
import { eventually } from "./cluster.mjs";
import { billing, nextShop, parcels } from "./shop.mjs";
import {
    act,
    amend,
    button,
    checkInert,
    cluster,
    confirm,
    go,
    open,
    row,
    scenario,
    serve,
    status,
    step,
    why,
} from "./site.mjs";

const expected = /40[49]|422/;

/** Ends on the page of the deployment, and returns its ID. */
async function registerStandby(page, { uri }) {
    await go(page, "deployments?register=1");
    await page.getByLabel("Service URL").fill(uri);
    await page.getByLabel("Standby").check();
    await button(page, "Discover").click();
    await button(page, "Register").click();
    await status(page, "Standby").waitFor();
    return page.url().match(/dp_\w+/)[0];
}

async function move(page, to, { force = false, isDry = false } = {}) {
    await button(page, "Move").click();
    await page.getByLabel("Target deployment").selectOption(to);
    await page.getByLabel("Also move those that wait for an awakeable").setChecked(force);
    await page.getByLabel("Resume paused").uncheck();
    await page.getByLabel("Dry run").setChecked(isDry);
    await confirm(page, isDry ? "Check" : "Move");
}

async function ramp(page, stages, duration) {
    await page.getByRole("dialog").getByLabel("Stages").fill(stages);
    await page.getByLabel("Duration of each stage").fill(duration);
    await confirm(page, "Start ramp");
}

scenario("a bad release is seen, undone and repaired", async (t) => {
    const [first, incompatible, broken, good] = await Promise.all(
        ["first", "incompatible", "broken", "good"].map((version) => serve(t, [parcels(version)])),
    );
    const { id: oldest } = await cluster.admin("POST", "deployments", { uri: first.uri });
    const send = (key, input, options) => cluster.send(`parcel/${key}/run`, input, options);
    const headers = { "x-abide-label-customer": "C-77", "x-abide-label-note": "<img src=x onerror=alert(1)>" };
    const waiting = [await send("A-1041", "sleep"), await send("A-1042", "approval", { headers })];
    for (const id of waiting) {
        await eventually("it waits after its first step", async () => {
            const { links } = await cluster.admin("GET", `api/v1/invocations/${id}/why`);
            return links[0].actions.includes("wake") || links[0].awakeables.length > 0;
        });
        await cluster.reaches(id, "suspended");
    }
    const page = await open(t, "overview", { expected });

    // A check names the step that differs, and a move leaves such invocations where they are.
    const second = await registerStandby(page, incompatible);
    await page.getByLabel("Journals").selectOption("Only unfinished");
    await button(page, "Check").click();
    await page.getByText("Incompatible 2").waitFor();
    await page.locator(".failed-list li", { hasText: "2 invocations" }).getByText("Step 1", { exact: true }).waitFor();
    await page.locator(".failed-list").getByText("<img").first().waitFor();
    await checkInert(page);
    await go(page, `deployments/${oldest}`);
    await move(page, second);
    await page.getByText("0 of 2 moved").waitFor();
    await page.locator(".failed-list").getByText("pack").first().waitFor();
    await go(page, `deployments/${second}`);
    await button(page, "Remove").click();
    await confirm(page, "Remove");
    await page.getByText("Deployment removed").waitFor();

    // A ramp of broken code rolls back by itself, and its invocations resume on the current deployment.
    const third = await registerStandby(page, broken);
    await button(page, "Ramp").click();
    await ramp(page, "50, 5", "10m");
    await page.getByText("Invalid stages").waitFor();
    await ramp(page, "50% 100%", "soon");
    await page.getByText("invalid duration 'soon'").waitFor();
    await ramp(page, "50, 100", "10m");
    await page.getByText("Next stage in").waitFor();
    await Promise.all(Array.from({ length: 120 }, (_, at) => send(`B-${at}`, "none")));
    await page.getByText("rolled back automatically").waitFor();
    await status(page, "Standby").waitFor();
    await page.keyboard.press("4");
    await page.locator("h1", { hasText: "Deployments" }).waitFor();
    await page.getByText(new RegExp(`${broken.uri}.* rolled back automatically at .* \\d+ of \\d+`)).waitFor();
    await go(page, `invocations?deployment=${third}`);
    await row(page, "parcel/B-").click();
    await act(page, "Resume on latest");
    await status(page, "Succeeded").waitFor();
    await eventually("no attempt runs on the broken code", async () => {
        const count = async (status) =>
            (await cluster.admin("GET", `api/v1/invocations?deployment=${third}&status=${status}`)).count;
        return (await count("backing-off")) === (await count("unfinished"));
    });
    await go(page, `invocations?deployment=${third}`);
    await button(page, "Resume all").click();
    await page.getByLabel("Continue on the latest deployment").check();
    await confirm(page, "Resume");
    await page.getByText(/Done for (\d+) of \1 invocations/).waitFor();

    // Good code is promoted, rolled back in two clicks, and promoted again.
    const fourth = await registerStandby(page, good);
    await page.getByLabel("Journals").selectOption("Only completed");
    await button(page, "Check").click();
    await page.getByText("Check finished").waitFor();
    await page.getByText(/^Compatible \d+/).waitFor();
    for (const [action, state] of [
        ["Promote", "Current"],
        ["Roll back", "Standby"],
        ["Promote", "Current"],
    ]) {
        await act(page, action);
        await status(page, state).waitFor();
    }
    await go(page, "services/parcel?last=1h");
    await page.getByRole("table", { name: "Totals by handler" }).getByTitle(broken.uri).waitFor();
    await checkView(page);

    await go(page, `deployments/${oldest}`);
    await move(page, fourth, { isDry: true });
    await page.getByText("1 of 2 would move").waitFor();
    await move(page, fourth);
    await page.getByText("1 of 2 moved").waitFor();
    await page.locator(".failed-list", { hasText: "awakeable" }).waitFor();
    await status(page, "Draining").waitFor();
    assert.equal(await page.getByText("can be removed").count(), 0);
    await button(page, "Remove").click();
    await confirm(page, "Remove");
    await page.getByText("unfinished invocations need it (1)").waitFor();
    await page.keyboard.press("Escape");
    await move(page, fourth, { force: true });
    await page.getByText("The deployment can be removed.").waitFor();
    await button(page, "Remove").click();
    await confirm(page, "Remove");
    await page.getByText("Deployment removed").waitFor();

    // Both are found by their names, and their waits are ended.
    await page.locator("#find").fill("A-1041");
    await page.getByRole("option", { name: "parcel/A-1041/run" }).click();
    await button(page, "End sleep").click();
    await confirm(page, "End sleep");
    await status(page, "Succeeded").waitFor();
    await page.locator("#find").fill("customer=C-77");
    await page.keyboard.press("Enter");
    await row(page, "parcel/A-1042/run").click();
    await page.getByRole("link", { name: "customer=C-77" }).click();
    assert.equal(await page.getByLabel("Key or label", { exact: true }).inputValue(), "customer=C-77");
    await row(page, "parcel/A-1042/run").click();
    await why(page).getByText("sign_").waitFor();
    await step(page, "sign_").locator(".select").click();
    await checkInert(page);
    await checkView(page);
    const [download] = await Promise.all([page.waitForEvent("download"), button(page, "Export").click()]);
    assert.ok(readFileSync(await download.path(), "utf8").includes(waiting[1]));
    assert.equal(download.suggestedFilename(), `${waiting[1]}.json`);
    await button(page.locator(".step-details"), "Complete awakeable").click();
    await page.getByRole("dialog").locator("textarea").fill("approved");
    await page.getByRole("dialog").locator("[type=submit]").click();
    await page.getByText("not valid JSON").waitFor();
    await page.getByRole("dialog").locator("textarea").fill(`"approved"`);
    await page.getByRole("dialog").locator("[type=submit]").click();
    await status(page, "Succeeded").waitFor();
    await step(page, "Output").locator(".select").click();
    await page.locator(".step-details .payload", { hasText: `"approved"` }).waitFor();

    // A rule holds a call, and a scheduled one is cancelled.
    await go(page, `invocations/${await send("C-1", "none", { delay: "1h" })}`);
    await button(page, "Start now").waitFor();
    await act(page, "Cancel", { confirm: "Confirm cancellation" });
    await status(page, "Cancelled").waitFor();
    // The server deletes a scheduled call, so the browser remembers how it ended.
    await page.reload();
    await status(page, "Cancelled").waitFor();
    await cluster.admin("PUT", "limits/rules", [{ pattern: "service:parcel", limits: {}, paused: true }]);
    let sent = 0;
    const held = await eventually("the rule holds a call", async () => {
        const id = await send(`D-${sent++}`, "none");
        const { links } = await cluster.admin("GET", `api/v1/invocations/${id}/why`);
        return links[0].rule && id;
    });
    await go(page, `invocations/${held}`);
    await page.getByText("Paused by the rule service:parcel").waitFor();
    await why(page).getByRole("link", { name: "Open limits" }).waitFor();
    await cluster.admin("POST", "limits/rules/bulk-delete", [{ pattern: "service:parcel" }]);
    await status(page, "Succeeded").waitFor();
});

scenario("a ramp compares its deployments, is promoted, and is rolled back from the service", async (t) => {
    const [current, candidate] = await Promise.all([1, 2].map(() => serve(t, [billing("good")])));
    await cluster.admin("POST", "deployments", { uri: current.uri });
    const page = await open(t, "overview");
    await amend(page, "**/api/v1/traffic", ({ deployments }) => {
        const { ramp } = deployments.find(({ ramp }) => ramp) ?? {};
        if (!ramp) return;
        Object.assign(ramp.candidate, { attempted: 12, failing: 3, succeeded: 9 });
        Object.assign(ramp.current, { attempted: 228, failing: 1, succeeded: 227 });
        ramp.handlers = [{ name: "billing/bill", candidate: ramp.candidate, current: ramp.current }];
        ramp.held = "billing/bill may fail or hang more often";
    });
    await registerStandby(page, candidate);
    await button(page, "Ramp").click();
    await ramp(page, "5% 50%", "10m");
    await page.getByText("3 of 12 invocations failing").waitFor();
    await page.getByText("The ramp is on hold: billing/bill may fail").waitFor();
    await page.locator(".ramp .tr", { hasText: "billing/bill" }).getByText("9 vs. 227").waitFor();
    await checkView(page);

    await button(page, "Promote").click();
    await confirm(page, "Promote");
    await status(page, "Current").waitFor();
    await go(page, "services/billing");
    await button(page, "Roll back").click();
    await confirm(page, "Roll back");
    const deployments = page.getByRole("table", { name: "Deployments" });
    await row(deployments, current.uri).getByText("100%").waitFor();
    await row(deployments, candidate.uri).getByText("Standby").waitFor();
});

scenario("registering shows what it changes first", async (t) => {
    const next = await serve(t, nextShop);
    const page = await open(t, "deployments?register=1", { expected: /500/ });
    await page.getByLabel("Service URL").fill(`http://127.0.0.1:${cluster.freePort}`);
    await button(page, "Discover").click();
    await page.getByText("Connection refused").waitFor();
    await page.getByLabel("Service URL").fill(next.uri);
    await button(page, "Discover").click();
    const found = page.locator(".found");
    await found.getByText("Found 2 services").waitFor();
    assert.deepEqual(await found.locator(".added, .removed").allInnerTexts(), ["+cancel", "−refund"]);
    await found.locator("li", { hasText: "invoices" }).getByText("New", { exact: true }).waitFor();
    await button(page, "Register").click();
    await page.locator("h1", { hasText: next.uri }).waitFor();
    await page.getByText("New invocations start here.").waitFor();
});

scenario("a known URL says what happens to its traffic", async (t) => {
    const [older, newer] = await Promise.all([1, 2].map(() => serve(t, [billing("good")])));
    for (const { uri } of [older, newer]) await cluster.admin("POST", "deployments", { uri });
    const page = await open(t, `deployments?register=${older.uri}/`);
    await row(page, newer.uri).waitFor();
    await button(page, "Discover").click();
    await page.getByText("It then receives all new invocations").waitFor();
    await page.getByLabel("Standby").check();
    await button(page, "Discover").click();
    await page.getByText("The traffic stays unchanged").waitFor();
    const stored = page.waitForRequest((request) => request.postData()?.includes(`"dry_run":false`));
    await button(page, "Register").click();
    const { force, keep_omitted: keepOmitted, standby } = (await stored).postDataJSON();
    assert.deepEqual([force, keepOmitted, standby], [true, true, true]);
    await page.locator("h1", { hasText: older.uri }).waitFor();
});
