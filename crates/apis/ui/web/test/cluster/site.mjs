// One cluster, one shop and one browser for all scenarios. A scenario leaves all nodes running.
import { after, before, test } from "node:test";
import { launch, visit } from "../visit.mjs";
import { Cluster, deadline, eventually } from "./cluster.mjs";
import { Shop } from "./shop.mjs";

export let cluster;
export let shop;
let browser;
let failed = true;
let passed = 0;
let started = 0;

before(async () => {
    [cluster, shop, browser] = await Promise.all([Cluster.start(3), Shop.start(), launch()]);
});

after(async () => {
    failed = passed < started;
    await browser?.close();
    await shop?.close();
    await cluster?.stop({ failed });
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
export const status = (page, text) => page.locator(".status-line .badge", { hasText: text });

export const go = (page, view) => page.goto(page.url().replace(/\/ui\/.*/, `/ui/${view}`));
export const confirm = (page, name) => button(page.getByRole("dialog"), name).click();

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
