// Takes screenshots of the UI, to look at. The options of the second line can be repeated.
//
//   npm run shots -- [--target URL | --sample typical|empty|large] [--out DIR] [--full]
//                    [--path PATH] [--width N] [--theme T] [--language L]
import { parseArgs } from "node:util";
import { launch, newProfile, settled } from "../test/visit.mjs";
import { serve } from "./server.mjs";

const type = "string";
const list = (...values) => ({ type, multiple: true, default: values });
const { values } = parseArgs({
    options: {
        target: { type },
        sample: { type },
        out: { type, default: "/tmp/abide-ui-shots" },
        full: { type: "boolean" },
        path: list("overview", "invocations"),
        width: list("1440"),
        theme: list("light"),
        language: list("en"),
    },
});
values.target ??= await (await import("./sample.mjs")).startSample(values.sample);
const [{ origin }, browser] = await Promise.all([serve(values), launch()]);

function report(problem) {
    console.log(problem);
    process.exitCode = 1;
}

async function take(path, width, theme, language) {
    const context = await newProfile(browser, { width, height: width < 600 ? 780 : 900, theme, language });
    const page = await context.newPage();
    page.on("console", (message) => message.type() === "error" && report(`console: ${message.text()}`));
    page.on("pageerror", (error) => report(`error: ${error.stack}`));
    // `invocations/@payments#capture` opens the newest invocation whose row has this text, and then a step.
    const [view, link] = path.split("/@");
    await page.goto(`${origin}/ui/${view}`);
    if (link) {
        const [text, step] = link.split("#");
        await page.locator(".tbody .tr", { hasText: text }).first().locator("a.cover").click();
        if (step) await page.locator(".step", { hasText: step }).first().locator(".select").click();
    }
    await settled(page);
    const sideways = await page.evaluate(
        () => document.documentElement.scrollWidth > document.documentElement.clientWidth,
    );
    const name = `${path.replace(/\W+/g, "_")}-${width}-${theme}-${language}.png`;
    await page.screenshot({ path: `${values.out}/${name}`, fullPage: values.full });
    console.log(`${name}${sideways ? " SCROLLS SIDEWAYS" : ""}`);
    await context.close();
}

for (const width of values.width)
    for (const theme of values.theme)
        for (const language of values.language)
            for (const path of values.path) await take(path, Number(width), theme, language);
await browser.close();
process.exit();
