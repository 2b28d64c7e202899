// The pages of schedules in headless Chromium against the mock. Run by `npm run browser`.
import { test } from "node:test";
import { checkPath, open, row } from "./harness.mjs";

for (const view of ["schedules", "schedules/daily-report", "schedules/@onerror"]) {
    test(`${view}: accessible, narrow and translated`, (t) => checkPath(t, view));
}

const button = (page, name) => page.getByRole("button", { name, exact: true });

test("a schedule is paused with a note, resumed and deleted", async (t) => {
    const page = await open(t, "schedules");
    await row(page, "daily-report").click();
    await page.getByText("America/New_York").waitFor({ state: "detached" });
    await button(page, "Pause").click();
    await page.getByLabel("Note").fill("holiday");
    await page.getByRole("dialog").getByRole("button", { name: "Pause" }).click();
    await page.locator(".status-line", { hasText: "holiday" }).waitFor();
    await button(page, "Resume").click();
    await page.locator(".status-line", { hasText: "Active" }).waitFor();
    await button(page, "Delete").click();
    await page.getByRole("dialog").getByRole("button", { name: "Delete" }).click();
    await row(page, "restock").waitFor();
    await row(page, "daily-report").waitFor({ state: "detached" });
});

test("a run has a link to its invocation", async (t) => {
    const page = await open(t, "schedules/restock");
    await page.getByText("The previous run had not ended").waitFor();
    await row(page, "Succeeded").click();
    await page.locator("h1", { hasText: "inventory/" }).waitFor();
    await page.goBack();
    await button(page, "Run now").click();
    await page.locator(".toast").getByRole("link", { name: "Open it" }).click();
    await page.locator("h1", { hasText: "inventory/A-1031/reserve" }).waitFor();
});
