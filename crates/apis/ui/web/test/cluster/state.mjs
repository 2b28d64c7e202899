import assert from "node:assert/strict";
import { eventually } from "./cluster.mjs";
import { gate } from "./shop.mjs";
import { button, cluster, confirm, go, open, row, scenario } from "./site.mjs";

const stockOf = async (key) => {
    const [row] = await cluster.query(
        `select value_utf8 as stock from state where service_name = 'inventory' and service_key = '${key}' and key = 'stock'`,
    );
    return row?.stock;
};

scenario("an entry that a handler changes in the meantime is not overwritten", async (t) => {
    const taken = await cluster.send("inventory/C-3315/take", 1);
    await cluster.reaches(taken, "completed");
    const page = await open(t, "state/inventory/C-3315?entry=stock");
    const counting = await cluster.send("inventory/C-3315/correct", 5);
    await page.getByRole("region", { name: "Access to the key" }).getByRole("link", { name: "correct" }).waitFor();
    await button(page, "Edit").click();
    await page.getByRole("textbox", { name: "Value" }).fill("7");
    await button(page, "Save").click();
    await page.getByText("An invocation holds the key").waitFor();
    gate("correct C-3315").resolve("counted");
    await cluster.reaches(counting, "completed");
    await page.getByText("Nothing was overwritten").waitFor();
    await page.getByRole("region", { name: "Current value" }).getByText("5", { exact: true }).waitFor();
    await page.getByRole("region", { name: "Your value" }).getByText("7", { exact: true }).waitFor();
    assert.equal(await stockOf("C-3315"), "5");
    await button(page, "Overwrite with your value").click();
    await page.getByText("Saved stock").waitFor();
    assert.equal(await stockOf("C-3315"), "7");
});

scenario("a change waits for the invocation that holds the key", async (t) => {
    await cluster.reaches(await cluster.send("inventory/C-3316/correct", 5), "running");
    for (const count of [1, 2, 3]) await cluster.send("inventory/C-3316/take", count);
    const page = await open(t, "state/inventory/C-3316", { expected: /404/ });
    await page.getByRole("region", { name: "Access to the key" }).getByText("3 waiting").waitFor();
    await button(page, "Add entry").click();
    await page.getByLabel("Name", { exact: true }).fill("note");
    await page.getByRole("textbox", { name: "Value" }).fill(`"checked"`);
    await button(page, "Save").click();
    await page.getByText("An invocation holds the key").waitFor();
    gate("correct C-3316").resolve("counted");
    await page.getByText("Saved note").waitFor();
    await page.getByRole("region", { name: "Value" }).getByText(`"checked"`).waitFor();
});

scenario("the list of keys counts all entries of a large object", async (t) => {
    for (const [key, length] of [
        ["large", 10_004],
        ["larger", 2500],
    ]) {
        const entries = Array.from({ length }, (_, at) => [`e${at}`, Array(20).fill(49)]);
        await cluster.admin("POST", "services/inventory/state", {
            object_key: key,
            new_state: Object.fromEntries(entries),
        });
        const query = `select key from state where service_key = '${key}' limit 1`;
        await eventually("the state is stored", async () => (await cluster.query(query)).length);
    }
    const page = await open(t, "state/inventory?key=large");
    await row(page, "10,004").getByText("200.1 kB").waitFor();
    await row(page, "2,500").waitFor();
    assert.equal(await page.getByText("There are more").count(), 0);
});

scenario("one entry of an object with 10,000 entries and 10 MB is found, changed and deleted", async (t) => {
    await cluster.reaches(await cluster.send("inventory/large/large", 10_000_000), "completed");
    const page = await open(t, "state/inventory/large", { expected: /404/ });
    await page.getByText("10,005 entries, 10.2 MB").waitFor();
    await page.getByText("With lazy state").waitFor();
    await page.getByRole("link", { name: "Next" }).click();
    await page.getByRole("heading", { name: "e1084", exact: true }).waitFor();
    await page.getByLabel("Name starts with").fill("e9999");
    await page.getByRole("heading", { name: "e9999" }).waitFor();
    await button(page, "Edit").click();
    await page.getByRole("textbox", { name: "Value" }).fill(`"${"y".repeat(1_000_000)}"`);
    await button(page, "Save").click();
    await page.getByText("10,005 entries, 11.2 MB").waitFor();
    await button(page, "Delete").click();
    await confirm(page, "Delete");
    await page.getByText("10,004 entries, 10.2 MB").waitFor();
    await page.getByText("No entry matches").waitFor();
});

scenario("the same key is a different object in each scope", async (t) => {
    await eventually(
        "objects can have a scope",
        async () => (await cluster.admin("GET", "version")).features.scoped_virtual_objects,
    );
    for (const scope of [undefined, "bolt"])
        await cluster.reaches(await cluster.send("inventory/S-1/take", 1, { scope }), "completed");
    const holder = await cluster.send("inventory/S-1/recount", undefined, { scope: "bolt" });
    const page = await open(t, "invocations?start=inventory/take");
    await page.getByLabel("Key", { exact: true }).fill("S-1");
    await page.locator(".call textarea").fill("3");
    await page.locator(".call summary").click();
    await page.getByLabel("Scope", { exact: true }).fill("acme");
    await page.locator(".call [type=submit]").click();
    await page.locator(".answer .link").click();
    await page.getByRole("link", { name: "View state" }).click();
    await row(page, "stock").click();
    await page.getByRole("region", { name: "Value" }).getByText("7", { exact: true }).waitFor();
    await page.locator(".queue .row.muted").waitFor();
    await button(page, "Edit").click();
    await page.getByRole("textbox", { name: "Value" }).fill("42");
    await button(page, "Save").click();
    await page.getByText("Saved stock").waitFor();
    const stocks = await cluster.query("select value_utf8 from state where service_key = 'S-1' order by scope");
    assert.deepEqual(
        stocks.map((row) => row.value_utf8),
        ["42", "9", "9"],
    );

    for (const list of ["state/inventory", "services/inventory/keys"]) {
        await go(page, `${list}?key=S-1`);
        await row(page, "acme").waitFor();
        assert.equal(await page.locator(".tbody .tr").count(), 3);
        await page.getByLabel("Scope", { exact: true }).fill("bolt");
        await page.keyboard.press("Enter");
        await row(page, "acme").waitFor({ state: "detached" });
        await row(page, "bolt").click();
        await page.getByRole("region", { name: "Access to the key" }).getByRole("link", { name: "recount" }).waitFor();
    }

    const other = await cluster.send("inventory/S-1/recount", undefined, { scope: "acme" });
    t.after(() => cluster.admin("PATCH", `invocations/${other}/kill`));
    await page.locator(".page-header").getByRole("link", { name: "Invocations" }).click();
    await row(page, "recount").waitFor();
    await button(page, "More actions").click();
    await page.getByRole("menuitem", { name: "Cancel all" }).click();
    await page.getByText("This affects the scope bolt").waitFor();
    await confirm(page, /cancel/i);
    await cluster.reaches(holder, "completed");
    await cluster.reaches(other, "suspended");
});
