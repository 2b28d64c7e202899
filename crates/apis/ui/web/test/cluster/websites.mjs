// What pages can make a browser send to the ingress. The browser resolves each name below `example` to this machine.
import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { after, test } from "node:test";
import { launch } from "../visit.mjs";
import { Cluster, eventually } from "./cluster.mjs";
import { Shop, sdk } from "./shop.mjs";

const site = http.createServer((_, response) => response.writeHead(200, { "content-type": "text/html" }).end("<p>"));
await once(site.listen(0, "127.0.0.1"), "listening");
const pageAt = (host) => `http://${host}:${site.address().port}`;

const closed = [];
const close = async (ctx) => void closed.push(ctx.key);
const [cluster, shop, browser] = await Promise.all([
    Cluster.start(1, { env: { ABIDE_INGRESS__ALLOWED_ORIGINS: pageAt("shop.example") } }),
    Shop.start([sdk.object({ name: "Account", handlers: { close } })]),
    launch({ args: ["--host-resolver-rules=MAP *.example 127.0.0.1"] }),
]);
const [{ ingress }] = cluster.nodes;
await eventually("the registration", () => cluster.admin("POST", "deployments", { uri: shop.uri }));

after(async () => {
    await browser.close();
    await shop.close();
    site.close().closeAllConnections();
    await cluster.stop();
});

async function open(url) {
    const page = await browser.newPage();
    await page.goto(url);
    return page;
}

/** Tries each way in which a page can send a request, and returns those that have run the handler. */
async function waysThatRun(page, host) {
    closed.length = 0;
    await page.evaluate(async (base) => {
        const url = (way) => `${base}/Account/${way}/close`;
        const embed = (tag, properties) =>
            new Promise((done) => {
                const element = Object.assign(document.createElement(tag), { onload: done, onerror: done });
                document.body.append(Object.assign(element, properties));
            });
        await fetch(url("cors"), { method: "POST" }).catch(() => {});
        await fetch(url("post"), { method: "POST", mode: "no-cors" }).catch(() => {});
        await fetch(url("get"), { mode: "no-cors" }).catch(() => {});
        await embed("img", { src: url("image") });
        await embed("img", { src: url("hidden"), referrerPolicy: "no-referrer" });
        await embed("script", { src: url("script") });
        await embed("iframe", { src: url("frame") });
    }, `http://${host}:${ingress}`);
    return [...closed];
}

test("a page of another website runs nothing", async () => {
    assert.deepEqual(await waysThatRun(await open(pageAt("other.example")), "localhost"), []);
});

test("a page of localhost or of an allowed website runs handlers", async () => {
    for (const host of ["127.0.0.1", "shop.example"]) {
        const ways = await waysThatRun(await open(pageAt(host)), "localhost");
        assert.deepEqual(ways, ["cors", "post", "get", "image", "script", "frame"], host);
    }
});

test("a website whose name resolves to this machine runs nothing", async () => {
    const page = await open(`http://other.example:${ingress}/Account/page/close`);
    assert.match(await page.textContent("body"), /unknown host 'other.example'/);
    assert.deepEqual(await waysThatRun(page, "other.example"), []);
});

test("a link in an email works", async () => {
    closed.length = 0;
    const page = await open(pageAt("mail.example"));
    await page.setContent(`<a href="http://localhost:${ingress}/Account/link/close">Close</a>`);
    await page.getByText("Close").click({ noWaitAfter: true });
    await eventually("the handler has run", () => closed.includes("link"));
});
