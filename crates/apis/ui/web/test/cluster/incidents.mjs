// A broken release, from the overview to its repair.
import assert from "node:assert/strict";
import { checkView } from "../visit.mjs";
import { eventually } from "./cluster.mjs";
import { billing, mailer } from "./shop.mjs";
import { amend, button, cluster, confirm, fact, go, open, row, scenario, serve } from "./site.mjs";

async function count(handler, condition) {
    const query = `select count(*) as n from sys_invocation where target = 'billing/${handler}' and ${condition}`;
    return (await cluster.query(query))[0].n;
}

scenario("the overview groups an incident by its cause, and one button repairs each group", async (t) => {
    const [good, broken] = await Promise.all(["good", "broken"].map((version) => serve(t, [billing(version)])));
    for (const { uri } of [good, broken]) await cluster.admin("POST", "deployments", { uri });
    await Promise.all(Array.from({ length: 30 }, (_, at) => cluster.send("billing/bill", 1000 + at)));
    for (const customer of [1, 2]) await cluster.send("billing/remind", customer);

    const page = await open(t, "overview");
    await page.getByText("Cluster healthy").waitFor();
    const group = (handler) => page.locator(".incident", { hasText: `billing/${handler}` });
    for (const text of ["30 paused", "no tax rate for customer *"]) await group("bill").getByText(text).waitFor();
    await group("bill").getByRole("link", { name: broken.uri }).waitFor();
    await button(group("bill"), "Resume").waitFor();
    await group("remind").getByText("2 failed").waitFor();
    await checkView(page);

    await group("bill").getByRole("link", { name: "billing/bill" }).click();
    await page.getByRole("button", { name: "Stuck 30", pressed: true }).waitFor();
    await go(page, "invocations?service=billing");
    for (const name of ["All 32", "Paused 30", "Failed or cancelled 2", "Succeeded 0"])
        await button(page, name).waitFor();

    // On a phone, the addresses differ within their column, and the question names the target.
    await page.setViewportSize({ width: 390, height: 800 });
    await go(page, "services/billing");
    const own = page.getByRole("table", { name: "Deployments" }).locator(".address .own");
    await eventually(
        "both are named",
        async () => (await own.allInnerTexts()).filter((text) => /^\d+\/$/.test(text)).length === 2,
    );
    assert.ok(await own.evaluateAll((all) => all.every((part) => part.scrollWidth <= part.clientWidth)));
    await page.getByRole("button", { name: "15 minutes", pressed: true }).waitFor();
    await button(page, "Roll back").click();
    await page.getByRole("dialog", { name: `Roll back to ${good.uri}/?` }).waitFor();
    await confirm(page, "Roll back");
    await page.getByText("Deployment rolled back").waitFor();

    await page.setViewportSize({ width: 1280, height: 800 });
    await go(page, "overview");
    await button(group("bill"), "Resume on latest").click();
    await page.getByRole("dialog", { name: "Resume 30 invocations of billing/bill?" }).getByText(good.uri).waitFor();
    await confirm(page, "Resume on latest");
    await page.getByText("Done for 30 of 30 invocations").waitFor();
    await group("bill").waitFor({ state: "detached" });
    await eventually("all are billed", async () => (await count("bill", "completion_result = 'success'")) === 30);
    await button(group("remind"), "Repair").click();
    await confirm(page, "Repair");
    await eventually("both are reminded", async () => (await count("remind", "completion_result = 'success'")) === 2);
    await group("remind").waitFor({ state: "detached" });

    await go(page, "services/billing");
    const sent = page.getByRole("region", { name: "Bytes sent to handlers" });
    await row(sent, "bill").getByText(/kB/).waitFor();
    await row(sent, "bill").getByText("30", { exact: true }).waitFor();
});

scenario(
    "the overview links to the list of each kind of incident, and an invocation counts its attempts",
    async (t) => {
        const { uri } = await serve(t, [mailer()]);
        await cluster.admin("POST", "deployments", { uri });
        const failed = await cluster.send("mailer/kill");
        await cluster.reaches(failed, "completed");
        const page = await open(t, "services");
        // Other scenarios leave incidents behind.
        await amend(page, "**/api/v1/incidents?*", (answer) => {
            answer.incidents = answer.incidents.filter(({ service }) => service === "mailer");
        });
        const openFromOverview = async (name, target) => {
            await go(page, "overview");
            await page.locator(".incident", { hasText: target }).waitFor();
            await page.getByRole("region", { name: "Needs attention" }).getByRole("link", { name }).click();
            await page.getByRole("heading", { name: "Invocations", exact: true }).waitFor();
            await row(page, target).click();
            await fact(page, "Attempts").getByText("3", { exact: true }).waitFor();
        };
        await openFromOverview("View all", "mailer/kill");

        const paused = await cluster.send("mailer/pause");
        await cluster.reaches(paused, "paused");
        await openFromOverview("View stuck", "mailer/pause");
        await openFromOverview("View failed", "mailer/kill");
        await go(page, "overview");
        await page.getByRole("link", { name: "View stuck" }).waitFor();
        await checkView(page);
        await cluster.admin("PATCH", `invocations/${paused}/kill`);
        await cluster.admin("PATCH", `invocations/${failed}/purge`);
    },
);
