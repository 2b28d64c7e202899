// Values are shown, copied and saved byte for byte, on each page that has them.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { checkView } from "../visit.mjs";
import { sdk } from "./shop.mjs";
import { button, cluster, deploy, go, open, scenario } from "./site.mjs";

const { handlers, object, serde, service, workflow } = sdk;

const vault = object({ name: "vault", handlers: { touch: async () => {} } });
const entryUrl = (name) => `${cluster.urlOf(cluster.nodes[0].admin)}/api/v1/state/vault/k/${name}`;
const stored = async (name) => Buffer.from(await (await fetch(entryUrl(name))).arrayBuffer());

async function store(name, body) {
    assert.ok((await fetch(entryUrl(name), { method: "PUT", body })).ok);
}

async function copied(page, copyButton) {
    await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
    await page.evaluate(() => navigator.clipboard.writeText(""));
    await copyButton.click();
    await page.waitForFunction(async () => (await navigator.clipboard.readText()) !== "");
    return page.evaluate(() => navigator.clipboard.readText());
}

scenario("an edit of state leaves all other bytes as they are", async (t) => {
    await deploy(t, vault);
    const values = {
        lines: (word) => Buffer.from(`line1\r\nline2\r\nstatus=${word}`),
        marked: (word) => Buffer.from(`\ufeff{"status": "${word}"}`),
        protobuf: (word) => Buffer.from([0x08, 0x0d, 0x12, 0x03, ...Buffer.from(word)]),
        latin: (word) => Buffer.from(`C:\\m\xfcller ${word}`, "latin1"),
        account: (word) => Buffer.from(`{"500":1.50,"404":9007199254740993,"status":"${word}"}`),
    };
    const page = await open(t, "state/vault");
    for (const [name, valueWith] of Object.entries(values)) {
        await store(name, valueWith("old"));
        await go(page, `state/vault/k?entry=${name}`);
        await button(page, "Edit").click();
        const field = page.getByRole("textbox", { name: "Value" });
        await field.fill((await field.inputValue()).replace("old", "new"));
        await button(page, "Save").click();
        await page.getByText(`Saved ${name}`).waitFor();
        assert.deepEqual(await stored(name), valueWith("new"), name);
    }
    await go(page, "state/vault/k?entry=lines");
    await button(page, "Edit").click();
    await page.getByRole("textbox", { name: "Value" }).fill("C:\\data");
    await button(page, "Save").click();
    await page.getByText("\\d is not a valid escape").waitFor();
    assert.deepEqual(await stored("lines"), values.lines("new"));
});

scenario("state that changes during the question is not cleared, and the page says so", async (t) => {
    await deploy(t, vault);
    await store("first", "1");
    const page = await open(t, "state/vault/k");
    await button(page, "More actions").click();
    await page.getByRole("menuitem", { name: "Clear state" }).click();
    await page.getByRole("dialog").getByRole("textbox").fill("k");
    await store("second", "2");
    await page.getByRole("dialog").locator("[type=submit]").click();
    await page.getByText("Nothing was cleared").waitFor();
    assert.equal(String(await stored("first")), "1");
});

scenario("a copy and a download have the whole value", async (t) => {
    await deploy(t, vault);
    const report = JSON.stringify(Array.from({ length: 40_000 }, (_, index) => `r${index}`));
    const image = Buffer.from(Array.from({ length: 10_000 }, (_, index) => index % 251));
    await store("report", report);
    await store("image", image);
    const page = await open(t, "state/vault/k?entry=report");
    const value = page.getByRole("region", { name: "Value" });
    await value.getByText("Showing the first 64 kB").waitFor();
    assert.equal(await copied(page, button(value, "Copy")), report);
    await go(page, "state/vault/k?entry=image");
    await value.getByText("002700").waitFor();
    assert.equal(await copied(page, button(value, "Copy as hex")), image.toString("hex"));
    const [download] = await Promise.all([page.waitForEvent("download"), button(value, "Download").click()]);
    assert.equal(download.suggestedFilename(), "image.bin");
    assert.deepEqual(readFileSync(await download.path()), image);
    await checkView(page);
});

scenario("a query shows each column and each digit", async (t) => {
    const query = `select a.id, b.id, null as nothing, 1 as "500", 2 as "404", null as constructor, 'a   b' as spaced,
        cast('0.123456789012345678901' as decimal(38, 21)) as exact, -9007199254740993 as debt, 1.0 / 0.0 as endless
        from (select 'first' as id) a cross join (select 'second' as id) b`;
    const columns = ["a.id", "b.id", "nothing", "500", "404", "constructor", "spaced", "exact", "debt", "endless"];
    const cells = [
        "first",
        "second",
        "null",
        "1",
        "2",
        "null",
        "a   b",
        "0.123456789012345678901",
        "-9007199254740993",
        "inf",
    ];
    const page = await open(t, `sql#sql=${encodeURIComponent(query)}`);
    await page.getByText("cross join").first().waitFor();
    await button(page, "Run").click();
    await page.getByRole("cell", { name: "second" }).waitFor();
    assert.deepEqual(await page.getByRole("columnheader").allInnerTexts(), ["#", ...columns]);
    assert.deepEqual(await page.getByRole("cell").allInnerTexts(), ["1", ...cells]);
    const csv = await copied(page, button(page, "CSV"));
    assert.equal(csv, `${columns}\r\n${cells.map((cell) => cell.replace("null", ""))}\r\n`);
    const [head, first] = (await cluster.abide("sql", query)).trim().split("\n");
    assert.deepEqual(head.toLowerCase().split(/ +/), columns);
    assert.match(first, /^first +second +- +1 +2 +- +a {3}b +0\.123456789012345678901 +-9007199254740993 +inf$/);
});

scenario("the input of a schedule keeps its digits", async (t) => {
    await deploy(t, service({ name: "reports", handlers: { send: async () => {} } }));
    const input = `{"account":9007199254740993}`;
    const page = await open(t, "schedules");
    await page.locator(".page-header button").click();
    await page.getByRole("dialog").getByLabel("Name").fill("digits");
    await page.getByRole("dialog").getByLabel("Handler").selectOption("reports/send");
    await page.getByRole("dialog").getByLabel("Input").fill(input);
    await page.getByRole("dialog").locator("[type=submit]").click();
    const shown = page.getByRole("region", { name: "Input" });
    await shown.getByText("9007199254740993").waitFor();
    assert.equal(await copied(page, button(shown, "Copy")), input);
    await cluster.admin("DELETE", "schedules/digits");
});

scenario("the playground sends what it shows, and says when nothing has started", async (t) => {
    const address = { type: "object", properties: { city: { type: "string" }, zip: { type: "integer" } } };
    const properties = { name: { type: "string" }, addr: { ...address, required: ["city", "zip"] } };
    const input = serde.json.schema({ type: "object", properties, required: ["name"] });
    const received = [];
    const add = handlers.handler({ input }, async (ctx, customer) => ctx.run("add", () => received.push(customer)));
    await deploy(
        t,
        service({ name: "customers", handlers: { add } }),
        workflow({ name: "welcome", handlers: { run: async (_, name) => name } }),
    );
    const page = await open(t, "services/customers?handler=add");
    const response = page.getByRole("region", { name: "Response" });
    const usedBefore = response.getByText("this key was used before");
    await page.getByLabel("name", { exact: true }).fill("Ada");
    await page.getByText("Options").click();
    await page.getByLabel("Idempotency key").fill("订单-1");
    await button(page, "Call handler").click();
    await response.getByRole("region", { name: "Result" }).waitFor();
    assert.deepEqual(received, [{ name: "Ada" }]);
    assert.equal(await usedBefore.count(), 0);
    assert.equal((await cluster.query("select id from sys_invocation where idempotency_key = '订单-1'")).length, 1);
    await button(page, "Call handler").click();
    await usedBefore.waitFor();

    await button(page, "JSON").click();
    for (const json of [`{"name":"Ada","addr":null}`, `{"name":"Ada","vip":true}`]) {
        await page.getByRole("textbox", { name: "Input" }).fill(json);
        await button(page, "Form").click();
        await page.getByText("The form cannot hold all of this JSON").waitFor();
        assert.equal(await page.getByRole("textbox", { name: "Input" }).inputValue(), json);
    }

    await cluster.reaches(await cluster.send("welcome/ada/run", "first"), "completed");
    await go(page, "services/welcome?handler=run");
    await page.getByLabel("Key", { exact: true }).fill("ada");
    await button(page, "Call handler").click();
    await usedBefore.waitFor();
});
