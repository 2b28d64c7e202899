// A browser with the UI against the mock. CHROMIUM names the browser.
import { after, before } from "node:test";
import { serve } from "../dev/server.mjs";
import { checkView, launch, settled, visit } from "./visit.mjs";

const prefix = "/abide";

let browser;
let server;
let origin;

before(async () => {
    browser = await launch();
    server = await serve(["--port", "0", "--mock", "typical", "--prefix", prefix]);
    origin = `http://127.0.0.1:${server.address().port}`;
});

after(async () => {
    await browser?.close();
    server?.closeAllConnections();
    server?.close();
});

export const open = (t, path, options) => visit(t, browser, `${origin}${prefix}/ui/${path}`, options);

export const row = (page, text) => page.locator(".tbody .tr", { hasText: text }).first().locator("a.cover");

/** Checks what every view has to fulfil. */
export async function checkPath(t, view, options) {
    const [path, link] = view.split("/@");
    const page = await open(t, path, options);
    if (link) await row(page, link).click();
    await settled(page);
    await checkView(page);
}
