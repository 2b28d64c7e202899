// The pages of services, state and deployments in headless Chromium against the mock: `npm run browser`.
import assert from "node:assert/strict";
import { test } from "node:test";
import { checkPath, open, row } from "./harness.mjs";

const views = [
    "services",
    "services/checkout?handler=place",
    "services/signup?handler=run",
    "services/unregistered",
    "state/inventory",
    "state/inventory?key=x",
    "state/inventory/A-1031?entry=reservations",
    "state/inventory/B-2207",
    "state/inventory/Z-0",
    "deployments?register=1",
    "deployments/dp_15lNk3dHh4I0P0CdYbUf9jr",
    "deployments/dp_13xKq81mMVtPZ2TnWcRb7Ld",
    "deployments/dp_12bLaMbDaFuNcTiOnEmAiLsXyZ",
    "deployments/dp_14MvR2sYqLd8eBnKfWxTg3a",
    "instances",
    "instances/nobody",
    "instances/@onerror",
];

for (const view of views) {
    test(`${view}: accessible, narrow and translated`, (t) =>
        checkPath(t, view, view === "services/unregistered" ? { expected: /404/ } : {}));
}

const button = (page, name) => page.getByRole("button", { name, exact: true });

test("a handler is called with a form, and its answer has a link to the invocation", async (t) => {
    const page = await open(t, "services/checkout?handler=place");
    await page.getByLabel("order", { exact: true }).fill("order-7");
    await button(page, "Add item").click();
    await page.getByLabel("1", { exact: true }).fill("A-1031");
    await button(page, "JSON").click();
    const input = page.getByRole("textbox", { name: "Input" });
    assert.deepEqual(JSON.parse(await input.inputValue()), { order: "order-7", items: ["A-1031"] });
    await button(page, "Form").click();
    await button(page, "Call handler").click();
    const answer = page.getByRole("region", { name: "Response" });
    await answer.getByText(`"placed"`).waitFor();
    await answer.getByText("Succeeded").waitFor();
    await answer.getByRole("link", { name: "Open invocation" }).click();
    await page.locator("h1", { hasText: "checkout/place" }).waitFor();
});

test("an answer can be an error", async (t) => {
    const page = await open(t, "services/payments?handler=charge", { expected: /422/ });
    await page.getByRole("textbox", { name: "Input" }).fill("{");
    await button(page, "Call handler").click();
    await page.getByText("not valid JSON").waitFor();
    await page.getByRole("textbox", { name: "Input" }).fill(`"fail"`);
    await button(page, "Call handler").click();
    await page.getByRole("alert").getByText("not sold here").waitFor();
});

test("settings are changed, and a refusal is shown", async (t) => {
    const page = await open(t, "services/shipping", { expected: /422/ });
    await page.getByLabel("Abort timeout").fill("soon");
    await button(page, "Save changes").click();
    await page.getByText("invalid duration 'soon'").waitFor();
    await page.getByLabel("Abort timeout").fill("5m");
    await button(page, "Save changes").click();
    await page.getByText("Settings saved").waitFor();
    await page.reload();
    assert.equal(await page.getByLabel("Abort timeout").inputValue(), "5m");
});

test("an entry that changed in the meantime is not overwritten", async (t) => {
    const page = await open(t, "state/inventory/C-3315", { expected: /409/ });
    await button(page, "Edit").click();
    await page.getByLabel("Value").fill("9");
    await button(page, "Save").click();
    await page.getByText("Nothing was overwritten").waitFor();
    await page.getByRole("region", { name: "Current value" }).getByText("5", { exact: true }).waitFor();
    await page.getByRole("region", { name: "Your value" }).getByText("9", { exact: true }).waitFor();
    await button(page, "Overwrite with your value").click();
    await page.getByText("Saved stock").waitFor();
    await page.getByRole("region", { name: "Value" }).getByText("9", { exact: true }).waitFor();
});

test("a change waits for the invocation that holds the key", async (t) => {
    const page = await open(t, "state/inventory/B-2207", { expected: /404/ });
    await page.getByRole("region", { name: "Access to the key" }).getByText("3 waiting").waitFor();
    await button(page, "Add entry").click();
    await page.getByLabel("Name").fill("note");
    await page.getByLabel("Value").fill(`"checked"`);
    await button(page, "Save").click();
    await page.getByText("An invocation holds the key").waitFor();
    await page.getByText("Saved note").waitFor();
    await page.getByRole("region", { name: "Value" }).getByText(`"checked"`).waitFor();
});

test("registering shows what it changes first", async (t) => {
    const page = await open(t, "deployments?register=1", { expected: /500/ });
    await page.getByLabel("Service URL").fill("http://localhost:1");
    await button(page, "Discover").click();
    await page.getByText("Connection refused").waitFor();
    await page.getByLabel("Service URL").fill("http://localhost:9081");
    await button(page, "Discover").click();
    const found = page.locator(".found");
    await found.getByText("Found 7 services").waitFor();
    assert.deepEqual(await found.locator(".added, .removed").allInnerTexts(), ["+cancel", "−refund"]);
    await found.locator("li", { hasText: "invoices" }).getByText("New", { exact: true }).waitFor();
    await button(page, "Register").click();
    await page.locator("h1", { hasText: "http://localhost:9081" }).waitFor();
    await page.getByText("New invocations start here.").waitFor();
});

test("a deployment runs on the instances of a name", async (t) => {
    const page = await open(t, "deployments", { expected: /500/ });
    await page.getByRole("link", { name: "Instances" }).click();
    await row(page, "carriers").click();
    await page.locator(".tr", { hasText: "10.0.2.21" }).getByText("Silent for 3m").waitFor();
    await page.getByRole("link", { name: "Register deployment" }).click();
    await page.getByText("registered as carriers").waitFor();
    const url = page.getByLabel("Service URL");
    await url.fill("registry://nobody");
    await button(page, "Discover").click();
    await page.getByText("no instance of the service 'nobody' is registered").waitFor();
    await url.fill("registry://carriers");
    await button(page, "Discover").click();
    await page.locator(".found").waitFor();
    await button(page, "Register").click();
    await page.locator("h1", { hasText: "registry://carriers" }).waitFor();
    await page.getByRole("region", { name: "Instances" }).getByText("10.0.1.21:9080").first().waitFor();
});

test("a limited token does not take hidden instances for missing ones", async (t) => {
    const page = await open(t, "overview", { expected: /403/ });
    const message = "the token 'shop' needs the grant 'viewer'";
    await page.route("**/api/v1/cluster/stats", (route) => route.fulfill({ status: 403, json: { message } }));
    await page.goto(page.url().replace("overview", "instances/nobody"));
    await page.getByText('needs the grant "viewer on nobody"').waitFor();
});

test("an unused deployment is removed", async (t) => {
    const page = await open(t, "deployments");
    await row(page, "javascript:").click();
    await page.getByText("The deployment can be removed.").waitFor();
    assert.equal(await page.locator("a[href^='javascript']").count(), 0);
    await button(page, "Remove").click();
    await button(page.locator("dialog"), "Remove").click();
    await page.getByText("Deployment removed").waitFor();
    await row(page, "shop.internal").waitFor();
    await row(page, "javascript:").waitFor({ state: "detached" });
});

test("hostile names and values are shown as they are", async (t) => {
    const page = await open(t, "state/inventory");
    await row(page, "onerror").click();
    await page.locator("h1", { hasText: "onerror" }).waitFor();
    await row(page, "element").click();
    await page.locator(".payload", { hasText: "dangerouslySetInnerHTML" }).waitFor();
    assert.equal(await page.locator("main img, main script, a[href^='javascript']").count(), 0);
});

test("a token is asked for if the ingress requires one", async (t) => {
    const page = await open(t, "services/payments?handler=charge", { expected: /401|422/ });
    await page.route("**/payments/charge/send", (route) =>
        route.request().headers().authorization === "Bearer abide_x"
            ? route.continue()
            : route.fulfill({ status: 401, json: { message: "a token is required" } }),
    );
    await page.getByRole("textbox", { name: "Input" }).fill(`"fail"`);
    await button(page, "Call handler").click();
    await page.getByText("requires a valid token").waitFor();
    await page.getByLabel("Token for the ingress").fill("abide_x");
    await button(page, "Call handler").click();
    await page.getByRole("alert").getByText("not sold here").waitFor();
});
