// An action changes what the page has shown, and a claim is true now or says its age.
import assert from "node:assert/strict";
import { checkDialog } from "../visit.mjs";
import { Cluster, eventually } from "./cluster.mjs";
import { gate, hour, sdk } from "./shop.mjs";
import { button, cluster, confirm, deploy, go, open, row, scenario, serve, status } from "./site.mjs";

const { handlers, object, service } = sdk;

const nap = handlers.handler({ inactivityTimeout: 0 }, async (ctx) => ctx.sleep(hour));
const count = async (condition) => (await cluster.query(`select id from sys_invocation where ${condition}`)).length;

async function sendAll(target, number, options) {
    const ids = await Promise.all(Array.from({ length: number }, () => cluster.send(target, undefined, options)));
    for (const id of ids) await cluster.reaches(id, "suspended");
    return ids;
}

scenario("an action on all matches leaves out those that the page has not shown", async (t) => {
    await deploy(t, service({ name: "nightly", handlers: { nap } }));
    await sendAll("nightly/nap", 10, { scope: "acme" });
    const page = await open(t, "invocations?service=nightly&scope=acme");
    await page.locator(".tbody .tr").nth(9).waitFor();
    await page.getByText("As of").waitFor();
    const later = await sendAll("nightly/nap", 4, { scope: "acme" });
    await button(page, "More actions").click();
    await page.getByRole("menuitem", { name: "Cancel all" }).click();
    const dialog = page.getByRole("dialog", { name: "Cancel 10 invocations?" });
    await dialog.getByText("Service: nightly · Scope: acme").waitFor();
    await dialog.getByText("4 more match now").waitFor();
    await checkDialog(page);
    const address = page.url();
    await dialog.locator("[type=submit]").dblclick({ delay: 50 });
    await eventually("ten have ended", async () => {
        return (await count("target_service_name = 'nightly' and status = 'completed'")) === 10;
    });
    assert.equal(page.url(), address);
    for (const id of later) await cluster.reaches(id, "suspended");
});

scenario("the page of a deployment follows its calls, and moves running ones", async (t) => {
    const work = async (ctx) => ctx.run("wait", () => gate("press").promise);
    const [first, second] = [await serve(t, [press(work)]), await serve(t, [press(work)])];
    const { id: old } = await cluster.admin("POST", "deployments", { uri: first.uri });
    const page = await open(t, `deployments/${old}`);
    await page.getByText("Nothing runs here at present").waitFor();
    const id = await cluster.send("press/work");
    await page.getByText("Nothing runs here at present").waitFor({ state: "detached" });
    const { id: next } = await cluster.admin("POST", "deployments", { uri: second.uri, standby: true });
    await cluster.admin("PUT", `api/v1/deployments/${next}/traffic`, { steps: [25, 100], every: "1h" });
    await go(page, `deployments/${next}`);
    await page.getByRole("table", { name: "Services" }).getByRole("row", { name: "This deployment 25%" }).waitFor();
    await cluster.admin("PUT", `api/v1/deployments/${next}/traffic`, { percent: 100 });

    await go(page, `deployments/${old}`);
    await button(page, "Move").click();
    await page.getByLabel("Also move those that are running").check();
    await confirm(page, "Move");
    await eventually("the move", () => count(`id = '${id}' and pinned_deployment_id = '${next}'`));
    gate("press").resolve();
    await cluster.reaches(id, "completed");
});

const press = (work) => service({ name: "press", handlers: { work } });

scenario("a limit that would limit nothing is not saved", async (t) => {
    await deploy(t, service({ name: "Slow", handlers: { nap } }));
    const page = await open(t, "limits", { expected: /409/ });
    await button(page, "Add rule").click();
    const dialog = page.getByRole("dialog");
    await dialog.getByLabel("Concurrency").fill("1");
    for (const pattern of ["Slow", "service:Slwo"]) {
        await dialog.getByLabel("Pattern").first().fill(pattern);
        await confirm(page, "Save");
        await dialog.getByRole("alert").getByText("service:Slow", { exact: true }).waitFor();
        await assert.rejects(cluster.abide("limits", "set", pattern, "--concurrency", "1"), /did you mean.*--force/s);
    }
    assert.deepEqual(await cluster.query("select pattern from sys_rules where pattern like '%Sl%'"), []);
    await dialog.getByLabel("Save this pattern anyway").check();
    await confirm(page, "Save");
    await row(page, "service:Slwo").waitFor();
    await assert.rejects(cluster.abide("limits", "set", "key:Slow/*", "--concurrency", "1"), /has no keys/);
    await cluster.abide("limits", "set", "Slow", "--concurrency", "1", "--force");
    await cluster.admin("POST", "limits/rules/bulk-delete", [{ pattern: "Slow" }, { pattern: "service:Slwo" }]);
});

scenario("each filter that applies is visible, and keys are found whatever they look like", async (t) => {
    const keys = ["inv_2027/0042", "udp_shop 9", "Order/77", "direct "];
    const bill = async (ctx) => {
        for (const key of keys) await ctx.objectClient({ name: "Order" }, key).pay();
    };
    await deploy(
        t,
        service({ name: "Batch", handlers: { bill } }),
        object({ name: "Order", handlers: { pay: async () => {} } }),
    );
    await cluster.reaches(await cluster.send("Batch/bill"), "completed");
    await cluster.reaches(await cluster.send("Order/direct/pay"), "completed");

    const page = await open(t, "invocations?service=Order&handler=pay&key=direct");
    await page.getByLabel("Handler", { exact: true }).selectOption("Batch/bill");
    await row(page, "Batch/bill").waitFor();

    await go(page, "invocations");
    await page.getByLabel("Caller").selectOption("Called by Batch/bill");
    await page.getByText("Covers all retained").waitFor();
    assert.equal(await page.locator(".tbody .tr").count(), keys.length);

    const find = page.getByRole("combobox", { name: /^Find/ });
    for (const key of keys) {
        await find.fill(key);
        await find.dispatchEvent("keydown", { key: "Enter", isComposing: true });
        assert.equal(await find.inputValue(), key);
        await find.press("Enter");
        await page.waitForURL((url) => url.searchParams.get("q") === key);
        await row(page, key.replace(/ $/, "␣")).waitFor();
    }
    await find.fill("Order/direct");
    await find.press("Enter");
    await page.waitForURL(/state\/Order\/direct/);

    await go(page, "invocations");
    await page.getByLabel("Created").selectOption("Last hour");
    await row(page, "Order/direct").click();
    await page.waitForURL(/invocations\/inv_/);
    await page.goBack();
    assert.equal(await page.getByLabel("Created").locator("option:checked").innerText(), "Last hour");
});

scenario("a cluster is not called healthy or balancing when its nodes are gone", async (t) => {
    const own = await Cluster.start(3);
    t.after(() => own.stop());
    const expected = /Failed to load resource/;
    const page = await open(t, "cluster", { origin: own.urlOf(own.nodes[0].admin), expected });
    await status(page, "Healthy").waitFor();
    await own.run("kill", "node2");
    await own.run("kill", "node3");
    await status(page, "Critical").waitFor();
    assert.doesNotMatch(await page.locator("main").innerText(), /balancing|can fail now/);
    await own.run("start");
    await page.getByText("1 node can fail now").waitFor();
    await own.run("kill", "node1");
    await status(page, "Unknown").waitFor();
    await page.getByText("As of").waitFor();
    assert.doesNotMatch(await page.locator(".page-header").innerText(), /Healthy|can fail now/);
});
