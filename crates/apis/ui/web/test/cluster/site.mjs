// One cluster, one shop and one browser for all scenarios. A scenario leaves all nodes running.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { launch, visit } from "../visit.mjs";
import { Cluster, deadline, eventually } from "./cluster.mjs";
import { Shop } from "./shop.mjs";

export const [cluster, shop, browser] = await Promise.all([Cluster.start(3), Shop.start(), launch()]);
let passed = 0;
let started = 0;

after(async () => {
    await browser.close();
    await shop.close();
    await cluster.stop({ failed: passed < started });
});

/** A test whose failure makes the nodes print their logs. */
export function scenario(name, run) {
    test(name, { timeout: 5 * deadline }, async (t) => {
        started += 1;
        await run(t);
        // Before the hooks stop servers that the pages still read from.
        await Promise.all(browser.contexts().map((context) => context.close()));
        passed += 1;
    });
}

export const uiOf = (node, path = "") => `http://127.0.0.1:${node.admin}/ui/${path}`;

/** Opens a page of a node, by default of the first. */
export function open(t, path, { node = cluster.nodes[0], origin, ...options } = {}) {
    const origins = cluster.nodes.flatMap(({ admin, ingress }) => [
        `http://127.0.0.1:${admin}`,
        `http://127.0.0.1:${ingress}`,
    ]);
    const url = origin ? `${origin}/ui/${path}` : uiOf(node, path);
    return visit(t, browser, url, { timeout: deadline, origins: [...origins, new URL(url).origin], ...options });
}

export const step = (page, text) => page.locator(".step", { hasText: text }).first();
export const row = (page, text) => page.locator(".tbody .tr", { hasText: text }).first();
export const button = (page, name) => page.getByRole("button", { name, exact: true });
export const fact = (page, name) =>
    page.locator(".facts > div", { has: page.locator("dt").getByText(name, { exact: true }) }).locator("dd");
export const status = (page, text) => page.locator(".status-line .badge", { hasText: text });

export const go = (page, view) => page.goto(page.url().replace(/\/ui\/.*/, `/ui/${view}`));
export const confirm = (page, name) => button(page.getByRole("dialog"), name).click();

export const why = (page) => page.getByRole("region", { name: "Why is it waiting?" });

/** Whether a text became part of the document. `visit` fails the test on dialogs, requests and policy violations. */
export const checkInert = async (page) =>
    assert.equal(await page.locator("main img, main script, a[href^='javascript' i]").count(), 0);

/** Like a click on a link, which does not load the document again. */
export const follow = (page, view) =>
    page.evaluate(async (view) => {
        history.pushState(null, "", location.pathname.replace(/\/ui\/.*/, "/ui/") + view);
        dispatchEvent(new PopStateEvent("popstate"));
        await new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn)));
    }, view);

/** Lets `change` modify successful answers, for a state that a cluster does not reach in the time of a test. */
export const amend = (page, url, change) =>
    page.route(url, async (route) => {
        // The server accepts changes only from the page itself.
        if (route.request().method() !== "GET" && !route.request().url().endsWith("/query")) return route.fallback();
        // The page may close at any time.
        const response = await route.fetch().catch(() => null);
        if (!response) return route.abort();
        const json = response.status() === 200 ? await response.json().catch(() => undefined) : undefined;
        if (json) change(json);
        await route.fulfill({ response, json }).catch(() => {});
    });

/** Starts an endpoint, and removes its deployment after the test. */
export async function serve(t, services) {
    const endpoint = await Shop.start(services);
    t.after(async () => {
        const { deployments } = await cluster.admin("GET", "deployments");
        const own = deployments.find(({ uri }) => uri === `${endpoint.uri}/`);
        if (own) await cluster.admin("DELETE", `deployments/${own.id}?force=true`);
        await endpoint.close();
    });
    return endpoint;
}

/** Starts an endpoint and registers it for the time of a test. */
export async function deploy(t, ...services) {
    const { uri } = await serve(t, services);
    await cluster.admin("POST", "deployments", { uri });
}

/** Chooses an action of an invocation and confirms it. */
export async function act(page, name, { confirm = name } = {}) {
    const direct = page.locator(".page-header").getByRole("button", { name, exact: true });
    const item = page.getByRole("menuitem", { name, exact: true });
    const menu = button(page, "More actions");
    // The actions arrive after the status.
    await eventually(`${name} is offered`, async () => {
        if (await direct.isVisible()) return true;
        if (await menu.and(page.locator("[aria-expanded=false]")).isVisible()) await menu.click();
        return item.isVisible();
    });
    await direct.or(item).click();
    await page.getByRole("dialog").getByRole("button", { name: confirm, exact: true }).click();
}
