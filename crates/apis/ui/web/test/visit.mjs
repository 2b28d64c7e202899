// Opens views in a browser, and checks what every view has to fulfil.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";
import { chromium } from "playwright-core";

const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

export function launch(options = {}) {
    const find = fileURLToPath(new URL("../../../../../scripts/find-browser", import.meta.url));
    return chromium.launch({ executablePath: execFileSync(find, { encoding: "utf8" }).trim(), ...options });
}

/** What every page has once its first data is there. */
export const content = (page) => page.locator("main .card:not(.loading-block), main .empty").first();

/** Waits until the data of a page is there. */
export async function settled(page) {
    await content(page).waitFor();
    await page.waitForFunction(() => !document.querySelector("[aria-busy=true]"));
}

export async function signIn(page, token) {
    await page.locator("[type=password]").fill(token);
    await page.locator("[type=password]").press("Enter");
}

/** A profile of the browser without history. */
export async function newProfile(browser, { width = 1280, height = 800, theme = "light", language = "en" }) {
    const context = await browser.newContext({
        viewport: { width, height },
        reducedMotion: "reduce",
        // Certificates of the cluster's own authority.
        ignoreHTTPSErrors: true,
    });
    await context.addInitScript(
        ([theme, language]) => {
            for (const [name, value] of Object.entries({ theme, language }))
                if (!localStorage.getItem(`abide.${name}`))
                    localStorage.setItem(`abide.${name}`, JSON.stringify(value));
        },
        [theme, language],
    );
    return context;
}

/**
 * Opens an address in a new profile of the browser. The test fails on script errors, dialogs, violations of the
 * policy, and requests to other origins than those in `origins`. `expected` matches errors that belong to the test.
 */
export async function visit(t, browser, url, { origins, timeout, expected = /^$/, token, ...profile }) {
    const context = await newProfile(browser, profile);
    const page = await context.newPage();
    page.setDefaultTimeout(timeout);
    const complaints = [];
    page.on("pageerror", (error) => complaints.push(error.stack));
    page.on(
        "console",
        (message) =>
            message.type() === "error" &&
            !expected.test(message.text()) &&
            complaints.push(`${message.text()} at ${message.location().url}`),
    );
    page.on("dialog", (dialog) => complaints.push(`dialog: ${dialog.message()}`));
    page.on("request", (request) => {
        if (!/^(data|blob):/.test(request.url()) && !origins.includes(new URL(request.url()).origin))
            complaints.push(`request to ${request.url()}`);
    });
    t.after(async () => {
        await context.close();
        assert.deepEqual(complaints, []);
    });
    await page.goto(url);
    if (token) {
        await signIn(page, token);
        await page.getByRole("navigation", { name: /Main navigation|主导航/ }).waitFor();
    }
    await content(page).waitFor();
    return page;
}

let labels;

/** The texts of the UI that are different in Chinese. */
const englishLabels = () => (labels ??= readLabels());

async function readLabels() {
    const source = `import { en } from "./en"; import { zh } from "./zh";
        const flat = (value) => typeof value === "string" ? [value] : typeof value === "object" ? Object.values(value).flatMap(flat) : [];
        const chinese = new Set(flat(zh));
        export default flat(en).filter((text) => text && !chinese.has(text));`;
    const resolveDir = fileURLToPath(new URL("../src/i18n", import.meta.url));
    const { outputFiles } = await build({
        stdin: { contents: source, resolveDir },
        bundle: true,
        format: "esm",
        write: false,
    });
    return (await import(`data:text/javascript;base64,${Buffer.from(outputFiles[0].contents).toString("base64")}`))
        .default;
}

/** Fails if the page is not accessible. Checks all rules, or only some. */
async function checkAccess(page, rules) {
    if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe);
    const { violations } = await page.evaluate(
        (rules) =>
            window.axe.run({
                runOnly: rules ?? ["wcag2a", "wcag2aa", "wcag21aa", "best-practice"],
                resultTypes: ["violations"],
            }),
        rules,
    );
    const found = violations.flatMap(({ id, nodes }) =>
        nodes.map((node) => `${id}: ${node.target} ${node.any[0]?.message ?? ""}`),
    );
    assert.deepEqual(found, []);
}

/** Fails if the page, which is in Chinese, shows English texts of the UI. */
async function checkTranslation(page) {
    const shown = await page.evaluate(() => {
        const labels = [...document.querySelectorAll("[aria-label], [title], [placeholder]")].flatMap((element) =>
            ["aria-label", "title", "placeholder"].map((name) => element.getAttribute(name)),
        );
        const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
        while (texts.nextNode())
            if (!texts.currentNode.parentElement.closest("script, style, noscript"))
                labels.push(texts.currentNode.data.trim());
        return labels;
    });
    const english = new Set(await englishLabels());
    assert.deepEqual(
        shown.filter((text) => english.has(text)),
        [],
    );
}

/** Fails if the page scrolls sideways. */
async function checkWidth(page) {
    const fits = () => document.documentElement.scrollWidth <= document.documentElement.clientWidth;
    assert.ok(await page.evaluate(fits), "scrolls sideways");
}

/** Chooses `English` or `中文` in the menu. */
export async function chooseLanguage(page, name) {
    await page.getByRole("button", { name: /^(Language|语言)$/ }).click();
    await page.getByRole("menuitemradio", { name }).click();
}

/** Checks that the open dialog is accessible and fits on a phone. It covers the menu of languages. */
export async function checkDialog(page) {
    await checkAccess(page);
    const size = page.viewportSize();
    await page.setViewportSize({ width: 360, height: 800 });
    const fits = await page.getByRole("dialog").evaluate((dialog) => dialog.scrollWidth <= dialog.clientWidth);
    assert.ok(fits, "the dialog scrolls sideways");
    await page.setViewportSize(size);
}

/** Checks what every view has to fulfil: accessible in both themes, fits on a phone, and translated. */
export async function checkView(page) {
    const setTheme = (theme) =>
        page.evaluate((theme) => document.documentElement.setAttribute("data-theme", theme), theme);
    // A notice keeps its language until it disappears.
    await page.locator(".toast.green").last().waitFor({ state: "detached" });
    await checkAccess(page);
    // The themes differ only in their colours.
    await setTheme("dark");
    await checkAccess(page, ["color-contrast"]);
    await setTheme("light");
    const { width } = page.viewportSize();
    // 1280 pixels at a zoom of 200 %, and a phone.
    for (const narrow of [640, 360]) {
        await page.setViewportSize({ width: narrow, height: 800 });
        await checkWidth(page);
    }
    await chooseLanguage(page, "中文");
    await checkWidth(page);
    await checkTranslation(page);
    await chooseLanguage(page, "English");
    await page.setViewportSize({ width, height: 800 });
}
