import assert from "node:assert/strict";
import { checkView } from "../visit.mjs";
import { gate } from "./shop.mjs";
import { button, cluster, confirm, go, open, row, scenario } from "./site.mjs";

scenario("an invocation starts from the list, and its page shows input and result at once", async (t) => {
    const page = await open(t, "invocations");
    await button(page, "Start").click();
    await page.locator(".start").getByLabel("Handler").selectOption("payments/charge");
    await page.getByRole("textbox", { name: "Input" }).fill(`"order-31"`);
    await button(page, "Call handler").click();
    await page.getByRole("region", { name: "Response" }).getByText("receipt").waitFor();
    await checkView(page);
    await page.getByRole("link", { name: "Open invocation" }).click();
    await page.getByRole("region", { name: "The invocation's input" }).getByText(`"order-31"`).waitFor();
    const result = page.getByRole("region", { name: "The invocation's result" }).locator("pre");
    assert.equal(await result.textContent(), `{\n  "receipt": "order-31"\n}`);
    await page
        .locator(".facts > div", { hasText: "Journal" })
        .getByText(/\d+ bytes/)
        .waitFor();
});

scenario("a handler is called with a form, and its answer has a link to the invocation", async (t) => {
    const page = await open(t, "services/checkout?handler=quote");
    await page.getByLabel("order", { exact: true }).fill("order-7");
    await button(page, "Add item").click();
    await page.getByLabel("1", { exact: true }).fill("A-1031");
    await button(page, "JSON").click();
    const input = page.getByRole("textbox", { name: "Input" });
    assert.deepEqual(JSON.parse(await input.inputValue()), { order: "order-7", items: ["A-1031"] });
    await button(page, "Form").click();
    await button(page, "Call handler").click();
    const answer = page.getByRole("region", { name: "Response" });
    await answer.getByText(`"total": 12`).waitFor();
    await answer.getByText("Succeeded").waitFor();
    await answer.getByRole("link", { name: "Open invocation" }).click();
    await page.locator("h1", { hasText: "checkout/quote" }).waitFor();
});

scenario("an answer can be an error", async (t) => {
    gate("order-32 ship").resolve("shipped");
    const page = await open(t, "services/checkout?handler=refuse", { expected: /422/ });
    await page.getByRole("textbox", { name: "Input" }).fill("{");
    await button(page, "Call handler").click();
    await page.getByText("not valid JSON").waitFor();
    await page.getByRole("textbox", { name: "Input" }).fill(`"order-32"`);
    await button(page, "Call handler").click();
    await page.getByRole("alert").getByText("not sold here").waitFor();
});

scenario("settings are changed, and a refusal is shown", async (t) => {
    const page = await open(t, "services/payments", { expected: /422/ });
    await page.getByLabel("Abort timeout").fill("soon");
    await button(page, "Save changes").click();
    await page.getByText("invalid duration 'soon'").waitFor();
    await page.getByLabel("Abort timeout").fill("5m");
    await button(page, "Save changes").click();
    await page.getByText("Settings saved").waitFor();
    await page.reload();
    assert.equal(await page.getByLabel("Abort timeout").inputValue(), "5m");
});

scenario("a rule is added, rejected in words, and deleted", async (t) => {
    const page = await open(t, "limits", { expected: /409/ });
    const add = async () => {
        await button(page, "Add rule").first().click();
        await page.getByRole("dialog").getByLabel("Pattern").fill("acme/exports");
        await page.getByRole("dialog").getByLabel("Concurrency").fill("5");
        await confirm(page, "Save");
    };
    await add();
    await row(page, "acme/exports").waitFor();
    await add();
    await page.getByRole("dialog").getByText("A rule for acme/exports exists already").waitFor();
    await page.keyboard.press("Escape");
    await button(page, "Delete: acme/exports").click();
    await confirm(page, "Delete");
    await row(page, "acme/exports").waitFor({ state: "detached" });
});

scenario("a schedule is created, but not from invalid fields or over another one", async (t) => {
    const page = await open(t, "schedules", { expected: /4\d\d/ });
    const dialog = page.getByRole("dialog");
    const begin = async () => {
        await button(page, "New schedule").click();
        await dialog.getByLabel("Name").fill("restock");
    };
    await begin();
    await dialog.getByLabel("Handler").selectOption("inventory/take");
    await dialog.getByLabel("Key").fill("S-1");
    await dialog.getByLabel("Input").fill("{");
    await confirm(page, "Create");
    await dialog.getByText("not valid JSON").waitFor();
    await dialog.getByLabel("Input").fill("12345678901234567891");
    await dialog.getByLabel("Cron expression").fill("0 25 1 1 *");
    await confirm(page, "Create");
    await dialog.getByRole("alert").getByText("25").waitFor();
    await dialog.getByLabel("Cron expression").fill("0 9 1 1 *");
    await dialog.getByLabel("Time zone").fill("Asia/Shanghai");
    await confirm(page, "Create");
    await page.getByText("0 9 1 1 * (Asia/Shanghai)").first().waitFor();
    t.after(() => cluster.admin("DELETE", "schedules/restock"));

    await go(page, "schedules");
    await begin();
    await dialog.getByLabel("Handler").selectOption("payments/charge");
    await button(dialog, "At intervals").click();
    await confirm(page, "Create");
    await dialog.getByText("A schedule named restock exists already").waitFor();
    const { text } = await cluster.fetch(`${cluster.urlOf(cluster.nodes[0].admin)}/schedules/restock`);
    assert.match(text, /"key":"S-1".*"payload":12345678901234567891\b/);
});

scenario("a paused rule says so on a phone", async (t) => {
    await cluster.admin("PUT", "limits/rules", [{ pattern: "key:inventory/S-2", limits: {}, paused: true }]);
    t.after(() => cluster.admin("POST", "limits/rules/bulk-delete", [{ pattern: "key:inventory/S-2" }]));
    const page = await open(t, "limits", { width: 390 });
    await row(page, "S-2").waitFor();
    assert.equal(await row(page, "S-2").getByRole("cell").nth(1).innerText(), "Paused");
});

scenario("a schedule that has used all its runs says how to get another", async (t) => {
    const set = (fields) =>
        cluster.admin("PUT", "schedules/once", { service: "payments", handler: "charge", interval: "1s", ...fields });
    await set({ payload: "first", max_runs: 1 });
    t.after(() => cluster.admin("DELETE", "schedules/once"));
    const page = await open(t, "schedules");
    await row(page, "once").getByText("No run left").waitFor();
    await set({ payload: "second", max_runs: 1 });
    await row(page, "once").click();
    await page.getByText("--max-runs 2").waitFor();
    await checkView(page);
    await set({ payload: "second", max_runs: 2 });
    await page.getByText("2 of 2").waitFor();
});
