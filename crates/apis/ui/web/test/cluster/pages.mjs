// The pages in headless Chromium, with the sample in a real cluster: `npm run browser`.
//
// The UI comes from the sources, through the development server and below a path.
import assert from "node:assert/strict";
import { after } from "node:test";
import { fill } from "../../dev/sample.mjs";
import { serve } from "../../dev/server.mjs";
import { checkView, chooseLanguage, settled } from "../visit.mjs";
import { hostile } from "./shop.mjs";
import {
    amend,
    button,
    checkInert,
    cluster,
    confirm,
    follow,
    go,
    open as openAt,
    row,
    scenario,
    shop,
    status,
    why,
} from "./site.mjs";

const { deployments, invocations, endpoints } = await fill(cluster, shop);
const summary = await cluster.admin("GET", "api/v1/invocations/summary?status=paused");
const server = await serve({ target: cluster.urlOf(cluster.nodes[0].admin), prefix: "/abide" });
after(() => Promise.all([server, ...endpoints].map((started) => started.close())));

const open = (t, view, options) => openAt(t, view, { origin: server.origin, ...options });
const tableRow = (page, name) => page.getByRole("row", { name });

/** Gives the unused deployment other fields. */
const amendUnused = (page, fields) =>
    amend(page, /\/abide\/deployments/, (json) => {
        for (const deployment of json.deployments ?? [json])
            if (deployment.id === deployments.unused) Object.assign(deployment, fields);
    });

const views = {
    overview: "overview",
    invocations: "invocations",
    "sorted invocations": "invocations?sort=slowest&nested=hide",
    ...Object.fromEntries(Object.entries(invocations).map(([name, id]) => [`invocation ${name}`, `invocations/${id}`])),
    step: `invocations/${invocations.order}?step=1`,
    "invalid invocation": "invocations/unknown",
    services: "services",
    "handler with a schema": "services/checkout?handler=quote",
    workflow: "services/parcel?handler=run",
    runs: "workflows",
    objects: "objects/inventory",
    "hostile objects": "objects/attack",
    "unknown service": "services/unregistered",
    keys: "state/inventory",
    "no matching key": "state/inventory?key=x",
    entry: "state/inventory/A-1031?entry=stock",
    "busy key": "state/inventory/B-2207",
    "hostile entry": `state/attack/${encodeURIComponent(hostile)}?entry=element`,
    "unknown key": "state/inventory/Z-0",
    deployments: "deployments?register=1",
    ...Object.fromEntries(Object.entries(deployments).map(([name, id]) => [`deployment ${name}`, `deployments/${id}`])),
    names: "instances",
    instances: "instances/billing",
    "hostile name": `instances/${encodeURIComponent(hostile)}`,
    "unknown name": "instances/nobody",
    schedules: "schedules",
    "cron schedule": "schedules/daily-report",
    "ended schedule": "schedules/live-report",
    "hostile schedule": "schedules/attack",
    partition: "cluster?partition=4",
    limits: "limits",
    kafka: "kafka",
    sql: "sql",
    "unknown page": "nowhere",
};

scenario("every page is accessible in both themes, fits on a phone, and is translated", async (t) => {
    // The server rejects the ID `unknown` and the name `unregistered`.
    const page = await open(t, "overview", { expected: /40[04]/ });
    for (const [name, view] of Object.entries(views)) {
        await follow(page, view);
        await settled(page);
        await t.test(name, () => checkView(page));
    }
    await chooseLanguage(page, "中文");
    await page.reload();
    await page.getByRole("link", { name: "概览", exact: true }).waitFor();
});

scenario("a pending invocation names the holder of its key and what that waits for", async (t) => {
    const page = await open(t, `invocations/${invocations.pending}`);
    await why(page).getByText("held by").waitFor();
    await why(page)
        .getByText(/inventory\/R-1\/return waits for the result of payments\/refund/)
        .waitFor();
    await why(page)
        .getByText(/payments\/refund keeps failing.*the bank does not respond/)
        .waitFor();
});

scenario("the explanation of a pause ends with its failure", async (t) => {
    const page = await open(t, "invocations?status=paused");
    await row(page, "billing/bill").click();
    await why(page)
        .getByText(/is paused.*Last failure: no tax rate/)
        .waitFor();
});

scenario("a scheduled invocation says when it starts, and shows its input", async (t) => {
    const page = await open(t, "invocations?status=scheduled&service=checkout");
    await page.getByRole("cell", { name: /^Starts in 5h/ }).waitFor();
    await row(page, "checkout/order").click();
    await page.getByRole("region", { name: "Input" }).getByText("order-4").waitFor();
});

scenario("a finished run shows the steps that took the time", async (t) => {
    const page = await open(t, `invocations/${invocations.report}`);
    await page.getByText(/draw charts took \d+% of the time/).waitFor();
    assert.equal(await page.locator(".step.off-path").count(), 2);
    await page.getByRole("checkbox", { name: "Critical path" }).uncheck();
    await page.locator(".step.off-path").first().waitFor({ state: "detached" });
});

scenario("the menu for the actions of invocations fits on a phone", async (t) => {
    const page = await open(t, `invocations/${invocations.order}`, { width: 360 });
    await button(page, "More actions").click();
    const { x, width } = await page.getByRole("menu").boundingBox();
    assert.ok(x >= 0 && x + width <= 360, `from ${x} to ${x + width}`);
});

const paused = /summary\?.*status=paused/;
const refusal = { status: 503, json: { message: "no leader" } };

scenario("a list that a busy server refuses at first appears by itself", async (t) => {
    const page = await open(t, "sql", { expected: /503/ });
    await page.route(paused, (route) => route.fulfill(refusal));
    await follow(page, "invocations?status=paused");
    await page.getByText("no leader").waitFor();
    await page.unroute(paused);
    await row(page, "billing/bill").waitFor();
});

const latest = Array.from({ length: 150 }, (_, index) => ({
    ...summary.latest[0],
    id: `inv_${index}`,
    created_at: new Date(1e12 - index * 1000).toISOString(),
}));
const part = (from, to, fields) => ({ json: { ...summary, latest: latest.slice(from, to), ...fields } });
const withGaps = part(100, 120, { complete: false });

/** Opens a list with 100 rows and scrolls to its end. `nextPage` answers the requests for more. */
async function scrollPaused(page, nextPage) {
    await page.route(paused, (route) =>
        route.fulfill(route.request().url().includes("before=") ? nextPage() : part(0, 100, { next: "100" })),
    );
    await follow(page, "invocations?status=paused");
    await page.locator('[aria-rowcount="101"]').waitFor();
    await page.keyboard.press("End");
}

scenario("scrolling leaves no gap when a page is refused, and when a leader is missing", async (t) => {
    const page = await open(t, "sql", { expected: /503/ });
    const answers = [refusal, withGaps, part(100, 150)];
    await scrollPaused(page, () => answers.shift());
    await page.locator('[aria-rowcount="151"]').waitFor();
    assert.equal(await page.getByText("the list has gaps").count(), 0);
});

scenario("a list says that it has gaps when a leader stays away", async (t) => {
    const page = await open(t, "sql");
    await scrollPaused(page, () => withGaps);
    await page.getByText("the list has gaps").waitFor();
    await page.locator('[aria-rowcount="121"]').waitFor();
});

scenario("a list says that it has only a part of the matches", async (t) => {
    const page = await open(t, "invocations");
    await amend(page, /v1\/invocations\?.*status=succeeded/, (json) => (json.count = 1300));
    // The name of a filter gains its count when that has loaded.
    await page.getByRole("button", { name: /^Succeeded ?\d/ }).click();
    await page.getByText(/Showing the newest \d+ of 1,300 matches/).waitFor();
});

scenario("the figures of a service are shown by handler and for two ranges", async (t) => {
    const page = await open(t, "services/payments?last=1d");
    const totals = page.getByRole("table", { name: "Totals by handler" });
    await page.getByText("Failed, last day").waitFor();
    await row(totals, "charge").waitFor();
    await page.getByRole("img", { name: /^Chart: Failed attempts/ }).waitFor();
    assert.ok((await page.locator(".chart .release").count()) >= 4);
    await amend(page, "**/figures?last=1h&handler=refund", (json) => (json.complete = false));
    await button(page, "1 hour").click();
    await page.getByLabel("Handler", { exact: true }).selectOption("refund");
    await page.getByText("its part of these figures is missing").waitFor();
    await row(totals, "refund").waitFor();
    assert.equal(await row(totals, "charge").count(), 0);
});

scenario("a check repeats a refused request, and stops on request", async (t) => {
    const page = await open(t, `deployments/${deployments.shop}`, { expected: /503/ });
    const second = Promise.withResolvers();
    let requests = 0;
    await page.route("**/replays", (route) =>
        ++requests > 1 ? second.resolve(route) : route.fulfill({ ...refusal, headers: { "retry-after": "0" } }),
    );
    await button(page, "Check").click();
    const route = await second.promise;
    await button(page, "Stop").click();
    await route.continue();
    await page.getByText("Check stopped early").waitFor();
    assert.equal(requests, 2);
});

scenario("a function of AWS Lambda is shown with its role", async (t) => {
    const page = await open(t, "sql");
    const arn = "arn:aws:lambda:eu-central-1:123456789012:function:parcel:7";
    const role = "arn:aws:iam::123456789012:role/abide";
    await amendUnused(page, { uri: undefined, protocol_type: undefined, arn, assume_role_arn: role });
    await go(page, `deployments/${deployments.unused}`);
    await page.getByText(role).waitFor();
    await settled(page);
    await checkView(page);
});

// The remaining tests change the sample.

scenario("an unused deployment with a hostile address is removed", async (t) => {
    const page = await open(t, "sql", { expected: /404/ });
    await amendUnused(page, { uri: "javascript:alert(3)" });
    await go(page, "deployments");
    await row(page, "javascript:").click();
    await page.getByText("The deployment can be removed.").waitFor();
    await checkInert(page);
    await checkView(page);
    await button(page, "Remove").click();
    await confirm(page, "Remove");
    await page.getByText("Deployment removed").waitFor();
    await row(page, shop.uri).waitFor();
    await row(page, "javascript:").waitFor({ state: "detached" });
});

scenario("a deployment that invocations need is removed only after its address is typed", async (t) => {
    const page = await open(t, `deployments/${deployments.broken}`, { expected: /40[49]/ });
    await status(page, "Draining").waitFor();
    await button(page, "Remove").click();
    await confirm(page, "Remove");
    await page.getByText("unfinished invocations need it (1)").waitFor();
    assert.ok(await button(page, "Remove anyway").isDisabled());
    await page
        .getByRole("dialog")
        .getByRole("textbox")
        .fill(await page.locator("h1").innerText());
    await confirm(page, "Remove anyway");
    await page.getByText("Deployment removed").waitFor();
});

scenario("a schedule is paused with a note, resumed and deleted", async (t) => {
    const page = await open(t, "schedules", { expected: /404/ });
    await row(page, "daily-report").click();
    await page.locator("h1", { hasText: "daily-report" }).waitFor();
    await button(page, "Pause").click();
    await page.getByLabel("Note").fill("holiday");
    await confirm(page, "Pause");
    await page.locator(".status-line", { hasText: "holiday" }).waitFor();
    await button(page, "Resume").click();
    await status(page, "Active").waitFor();
    await button(page, "Delete").click();
    await confirm(page, "Delete");
    await row(page, "live-report").waitFor();
    await row(page, "daily-report").waitFor({ state: "detached" });
});

scenario("a schedule says why it cannot run", async (t) => {
    const page = await open(t, "overview");
    const problem = "the service '<b>checkout</b>' was not found";
    await amend(page, "**/schedules/live-report", (schedule) => Object.assign(schedule, { problem }));
    await follow(page, "schedules/live-report");
    await page.getByText(problem).waitFor();
    await checkView(page);
});

scenario("a run has a link to its invocation", async (t) => {
    const page = await open(t, "schedules/live-report");
    await page.getByText("The previous run had not ended").first().waitFor();
    await row(page, "Succeeded").click();
    await page.locator("h1", { hasText: "checkout/report" }).waitFor();
    await page.goBack();
    await button(page, "Run now").click();
    await page.locator(".toast").getByRole("link", { name: "Open it" }).click();
    await page.locator("h1", { hasText: "checkout/report" }).waitFor();
});

scenario("a topic is subscribed to a handler", async (t) => {
    const page = await open(t, "kafka");
    await button(page, "Add subscription").click();
    await page.getByRole("dialog").getByLabel("Topic").fill("cancelled");
    await page.getByRole("dialog").getByLabel("Handler").selectOption("payments/refund");
    await confirm(page, "Create");
    await tableRow(page, "orders/cancelled").getByText("refund").waitFor();
});

scenario("a partition gets another leader", async (t) => {
    const { partitions } = await cluster.admin("GET", "api/v1/cluster/stats");
    const [{ leader_name: leader, replicas }] = partitions;
    const { name } = replicas.find(({ role }) => role === "follower");
    const page = await open(t, "cluster?partition=0");
    await button(tableRow(page, name), "Make leader").click();
    await page.getByRole("dialog").getByText(`${name} takes over from ${leader}`).waitFor();
    await page.getByLabel("Keep it there after balancing, too").check();
    await confirm(page, "Make leader");
    await page.getByRole("button", { name: new RegExp(`^Partition 0\\..* ${name}: Leader`) }).waitFor();
    const pinned = page.getByText(`${name} leads this partition whenever it can.`);
    await pinned.waitFor();
    await button(page, "Allow other leaders").click();
    await pinned.waitFor({ state: "detached" });
});

scenario("draining a node shows its effects before anything changes", async (t) => {
    const page = await open(t, "cluster");
    const dialog = page.getByRole("dialog");
    await button(page, "Drain: node3").click();
    await dialog.getByText(/\d+ leaders?, \d+ replicas/).waitFor();
    await page.keyboard.press("Escape");
    await dialog.waitFor({ state: "detached" });
    const { members } = await cluster.admin("GET", "api/v1/cluster/stats");
    assert.deepEqual(
        members.map(({ state }) => state),
        ["active", "active", "active"],
    );
    await button(page, "Drain: node3").click();
    await confirm(page, "Drain");
    await tableRow(page, "node3").getByText("Draining").waitFor();
});
