// Takes screenshots of the UI with the mock's data, to look at.
//
//   npm run shots -- [--out DIR] [--scenario NAME] [--path PATH]... [--width N] [--theme T] [--language L]
//                    [--wait MS]
import { mkdirSync } from "node:fs";
import { chromium } from "playwright-core";
import { serve } from "./server.mjs";

const options = process.argv.slice(2);
const all = (name) => options.flatMap((option, index) => (option === name ? [options[index + 1]] : []));
const one = (name, otherwise) => all(name)[0] ?? otherwise;

const out = one("--out", "/tmp/abide-ui-shots");
const scenarios = all("--scenario").length > 0 ? all("--scenario") : ["typical"];
const paths = all("--path").length > 0 ? all("--path") : ["overview", "invocations"];
const widths = all("--width").length > 0 ? all("--width").map(Number) : [1440];
const themes = all("--theme").length > 0 ? all("--theme") : ["light"];
const languages = all("--language").length > 0 ? all("--language") : ["en"];

mkdirSync(out, { recursive: true });
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium" });
let problems = 0;
for (const scenario of scenarios) {
    const target = one("--target", null);
    const server = await serve(target ? ["--port", "0", "--target", target] : ["--port", "0", "--mock", scenario]);
    const origin = `http://127.0.0.1:${server.address().port}`;
    for (const width of widths) {
        for (const theme of themes) {
            for (const language of languages) {
                const context = await browser.newContext({
                    viewport: { width, height: width < 600 ? 780 : 900 },
                    deviceScaleFactor: 1,
                });
                await context.addInitScript(
                    ([theme, language]) => {
                        localStorage.setItem("abide.theme", JSON.stringify(theme));
                        localStorage.setItem("abide.language", JSON.stringify(language));
                    },
                    [theme, language],
                );
                const page = await context.newPage();
                page.setDefaultTimeout(5000);
                page.on("console", (message) => {
                    if (message.type() !== "error") return;
                    problems += 1;
                    console.log(`console: ${message.text()}`);
                });
                page.on("pageerror", (error) => {
                    problems += 1;
                    console.log(`error: ${error.stack}`);
                });
                for (const path of paths) {
                    // `invocations/@payments` opens the newest invocation whose row has this text.
                    const [base, link] = path.split("/@");
                    await page.goto(`${origin}/ui/${base}`);
                    await page.waitForTimeout(Number(one("--wait", 700)));
                    if (link) {
                        const [text, step] = link.split("#");
                        await page.locator(".tbody .tr", { hasText: text }).first().locator("a.cover").click();
                        await page.waitForTimeout(900);
                        if (step) await page.locator(".step", { hasText: step }).first().locator(".select").click();
                        await page.waitForTimeout(500);
                    }
                    const sideways = await page.evaluate(
                        () => document.documentElement.scrollWidth > document.documentElement.clientWidth,
                    );
                    const name = `${scenario}-${path.replace(/\W+/g, "_")}-${width}-${theme}-${language}.png`;
                    await page.screenshot({ path: `${out}/${name}`, fullPage: options.includes("--full") });
                    console.log(`${name}${sideways ? " SCROLLS SIDEWAYS" : ""}`);
                }
                await context.close();
            }
        }
    }
    server.closeAllConnections();
    server.close();
}
await browser.close();
process.exit(problems > 0 ? 1 : 0);
