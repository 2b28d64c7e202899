// The pages of invocations in headless Chromium against the mock: `npm run browser`.
import assert from "node:assert/strict";
import { test } from "node:test";
import { checkPath, open, row } from "./harness.mjs";

const step = (page, text) => page.locator(".step", { hasText: text }).first();

test("a call opens in place, and the way back returns to it", async (t) => {
    const page = await open(t, "invocations?service=checkout");
    await row(page, "checkout/place").click();
    await step(page, "payments/charge").locator("button.toggle").click();
    await step(page, "capture").waitFor();
    await step(page, "payments/charge").locator(".select").click();
    await page.getByText(`"rc_81723"`).waitFor();
    await page.getByRole("button", { name: "Open invocation" }).click();
    await page.locator("h1", { hasText: "payments/charge" }).waitFor();
    await page.goBack();
    await step(page, "capture").waitFor();
});

test("a pending invocation names the holder of its key and what that waits for", async (t) => {
    const page = await open(t, "invocations?status=active");
    await page.locator(".tr", { hasText: "Pending" }).first().locator("a.cover").click();
    const why = page.getByRole("region", { name: "Why is it waiting?" });
    await why.getByText("held by").waitFor();
    assert.match(await why.innerText(), /inventory\/B-2207\/reserve waits for the result of payments\/charge/);
    assert.match(await why.innerText(), /payments\/charge keeps failing.*ECONNREFUSED/);
});

test("a scheduled invocation says when it starts, and shows its input", async (t) => {
    const page = await open(t, "invocations?status=scheduled");
    await page.getByRole("cell", { name: /^Starts in 5h/ }).waitFor();
    await row(page, "emails/send").click();
    await page.getByRole("region", { name: "Input" }).getByText("template").waitFor();
});

test("hostile texts are shown as they are", async (t) => {
    const page = await open(t, "invocations?status=paused");
    await row(page, "onerror").click();
    await step(page, "onerror").locator(".select").click();
    await page.locator(".step-details .payload", { hasText: "dangerouslySetInnerHTML" }).waitFor();
    assert.equal(await page.locator("main img, main script, a[href^='javascript']").count(), 0);
});

test("an action says what it does, and its result", async (t) => {
    const page = await open(t, "invocations?status=failing");
    await row(page, "payments/charge").click();
    await page.getByRole("button", { name: "More actions" }).click();
    await page.getByRole("menuitem", { name: "Kill" }).click();
    await page.getByText("cannot clean up").waitFor();
    await page.keyboard.press("Escape");
    await page.locator("dialog").waitFor({ state: "detached" });
    await page.getByRole("button", { name: "More actions" }).click();
    await page.getByRole("menuitem", { name: "Pause" }).click();
    await page.locator("dialog").getByRole("button", { name: "Pause" }).click();
    await page.locator(".toast", { hasText: "Pause requested" }).waitFor();
    await page.locator(".status-line .badge", { hasText: "Paused" }).waitFor();
});

test("the menu for the actions of invocations fits on a phone", async (t) => {
    const page = await open(t, "invocations", { width: 360 });
    await row(page, "checkout/place").click();
    await page.getByRole("button", { name: "More actions" }).click();
    const { x, width } = await page.getByRole("menu").boundingBox();
    assert.ok(x >= 0 && x + width <= 360, `from ${x} to ${x + width}`);
});

test("a list that a busy server refuses at first appears by itself", async (t) => {
    const page = await open(t, "overview", { expected: /503/ });
    let refused = false;
    await page.route(/summary\?.*status=paused/, (route) => {
        // The overview asks for the same.
        if (refused || !page.url().endsWith("status=paused")) return route.fallback();
        refused = true;
        return route.fulfill({ status: 503, json: { message: "no leader" } });
    });
    await page.evaluate(() => {
        history.pushState(null, "", "invocations?status=paused");
        dispatchEvent(new PopStateEvent("popstate"));
    });
    await page.getByText("no leader").waitFor();
    await row(page, "onerror").waitFor();
});

const latest = Array.from({ length: 150 }, (_, index) => ({
    id: `inv_${index}`,
    target: "checkout/place",
    status: "paused",
    created_at: new Date(1e12 - index * 1000).toISOString(),
}));
const withGaps = { json: { counts: [], latest: latest.slice(100, 120), complete: false, next: null } };

/** Opens a list with 100 rows and scrolls to its end. `nextPage` answers the requests for more. */
async function scrollPaused(page, nextPage) {
    await page.route(/summary\?.*status=paused/, (route) =>
        route.fulfill(
            route.request().url().includes("before=")
                ? nextPage()
                : { json: { counts: [], latest: latest.slice(0, 100), complete: true, next: "100" } },
        ),
    );
    await page.evaluate(() => {
        history.pushState(null, "", "invocations?status=paused");
        dispatchEvent(new PopStateEvent("popstate"));
    });
    await page.locator('[aria-rowcount="101"]').waitFor();
    await page.keyboard.press("End");
}

test("scrolling leaves no gap when a page is refused, and when a leader is missing", async (t) => {
    const page = await open(t, "overview", { expected: /503/ });
    const answers = [
        { status: 503, json: { message: "no leader" } },
        withGaps,
        { json: { counts: [], latest: latest.slice(100), complete: true, next: null } },
    ];
    await scrollPaused(page, () => answers.shift());
    await page.locator('[aria-rowcount="151"]').waitFor();
    assert.equal(await page.getByText("the list has gaps").count(), 0);
});

test("a list says that it has gaps when a leader stays away", async (t) => {
    const page = await open(t, "overview");
    await scrollPaused(page, () => withGaps);
    await page.getByText("the list has gaps").waitFor({ timeout: 60_000 });
    await page.locator('[aria-rowcount="121"]').waitFor();
});

test("the keyboard is enough", async (t) => {
    const page = await open(t, "overview");
    await page.keyboard.press("2");
    await page.locator("h1", { hasText: "Invocations" }).waitFor();
    await row(page, "checkout/place").focus();
    await page.keyboard.press("Enter");
    await step(page, "Input").locator(".select").focus();
    await page.keyboard.press("ArrowDown");
    await page.keyboard.press("Enter");
    await page.locator(".step-details").waitFor();
    await page.keyboard.press("/");
    await page.keyboard.type("payments/x");
    await page.keyboard.press("ArrowDown");
    await page.keyboard.press("Enter");
    await page.waitForURL(/invocations\?service=payments&key=x$/);
});

test("a node that does not respond is named, with the others", async (t) => {
    const page = await open(t, "overview", { expected: /net::ERR_FAILED/ });
    await page.getByText("Cluster healthy").waitFor();
    await page.route("**/*", (route) => route.abort());
    const bar = page.locator(".connection");
    await bar.getByText("node1 has not responded since").waitFor();
    assert.equal(
        await bar.getByRole("link", { name: "node2" }).getAttribute("href"),
        "http://10.0.0.2:9070/ui/overview",
    );
    assert.ok((await page.locator(".stale").count()) > 0);
    await page.unroute("**/*");
    await bar.waitFor({ state: "detached" });
});

const views = [
    "overview",
    "invocations",
    "invocations?service=checkout/@checkout/place",
    "invocations?status=paused/@payments/refund",
    "cluster?partition=4",
    "limits",
    "kafka",
    "sql",
    "invocations/@checkout/report",
    "nowhere",
];

for (const view of views) {
    test(`${view}: accessible, narrow and translated`, (t) => checkPath(t, view));
}
