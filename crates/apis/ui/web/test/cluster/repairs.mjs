// Workflows and objects by key, and the repair of a failed workflow.
import assert from "node:assert/strict";
import { rentals } from "./shop.mjs";
import { button, cluster, confirm, go, open, row, scenario, serve, status, step } from "./site.mjs";

scenario(
    "workflows and objects are listed by key, and a failed workflow continues without a second charge",
    async (t) => {
        const ledger = { charges: [], broken: new Set(["R-2", "R-3"]) };
        await cluster.admin("POST", "deployments", { uri: (await serve(t, rentals(ledger))).uri });
        const keys = ["R-1", "R-2", "R-3"];
        for (const key of keys) {
            const ids = [await cluster.send(`rental/${key}/run`), await cluster.send(`rental/${key}/sign`)];
            for (const id of ids) await cluster.reaches(id, "completed");
        }
        for (const key of ["north", "north", "south"])
            await cluster.reaches(await cluster.send(`station/${key}/take`, 1), "completed");

        const page = await open(t, "services/station");
        const listed = () => page.locator(".tbody .tr strong").allInnerTexts();
        await page.getByRole("link", { name: "Objects by key" }).click();
        await row(page, "north").getByRole("cell", { name: "2", exact: true }).waitFor();
        assert.deepEqual(await listed(), ["south", "north"]);

        await go(page, "invocations?service=rental");
        await page.getByRole("link", { name: "Runs by key" }).click();
        for (const name of ["All 3", "Succeeded 1", "Failed 2"]) await button(page, name).waitFor();
        await row(page, "R-1").waitFor();
        assert.deepEqual(await listed(), keys.toReversed());

        await row(page, "R-2").click();
        const fact = (name) => page.locator(".facts > div", { has: page.getByText(name, { exact: true }) });
        await fact("SDK")
            .getByText(/typescript\/\d/)
            .waitFor();
        await fact("Attempts").waitFor();
        await fact("Expires")
            .getByText(/^in [67]d/)
            .waitFor();
        await step(page, "hand over").locator(".select").click();
        await fact("Position in the journal").getByText("5", { exact: true }).waitFor();
        await step(page, "hand over").locator(".select").click();

        const hasContinued = async () => {
            await status(page, "Succeeded").waitFor();
            await page.getByRole("region", { name: "The invocation's result" }).getByText("rented").waitFor();
            await page
                .locator(".note", { hasText: "Failure before the restart" })
                .getByText("the lock is jammed")
                .waitFor();
            await page.locator(".bar.failed").first().waitFor({ state: "detached" });
            assert.deepEqual(ledger.charges, keys);
        };
        ledger.broken.clear();
        await button(page, "Repair").click();
        const repeated = page.getByRole("region", { name: "Steps that run again" });
        await repeated.getByText("hand over").waitFor();
        assert.equal(await repeated.getByText("charge").count(), 0);
        await page.getByText("State and resolved promises stay as they are.").waitFor();
        await confirm(page, "Repair");
        await hasContinued();

        await page.goBack();
        await button(page, "Succeeded 2").waitFor();
        await row(page, "R-3").click();
        await step(page, "hand over").locator(".select").click();
        await button(page, "Restart from here").click();
        await confirm(page, "Restart from here");
        await hasContinued();

        // A dismissed failure is repaired only if a person accepts that doubt.
        keys.push("R-4");
        ledger.broken.add("R-4");
        const dismissed = await cluster.send("rental/R-4/run");
        await cluster.send("rental/R-4/sign");
        await cluster.reaches(dismissed, "completed");
        ledger.broken.clear();
        await go(page, `invocations/${dismissed}`);
        await button(page, "Dismiss").click();
        await confirm(page, "Dismiss");
        await page.getByText("Failure dismissed").waitFor();
        await button(page, "Repair").click();
        await page.getByText("was dismissed or cancelled after its failure").waitFor();
        await confirm(page, "Continue");
        await repeated.getByText("hand over").waitFor();
        await confirm(page, "Repair");
        await hasContinued();
    },
);
