// The questions of an ordinary day, each within two clicks of the overview.
import assert from "node:assert/strict";
import { after } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { checkView } from "../visit.mjs";
import { eventually } from "./cluster.mjs";
import { ingest } from "./ingest.mjs";
import { Shop, gate, hour, sdk } from "./shop.mjs";
import { button, cluster, confirm, fact, go, open, row, scenario, status } from "./site.mjs";

const { RestatePromise, TerminalError, handlers, object, service, workflow } = sdk;

let isRefundBroken = true;
const patient = { retryPolicy: { initialInterval: hour, maxInterval: hour } };
const endpoint = await Shop.start([
    service({
        name: "mail",
        handlers: {
            deliver: handlers.handler(patient, async (ctx, address) => {
                if (address === "bounces") throw new TerminalError("the mailbox is full");
                if (address === "down") throw new Error("the server is down");
                if (address === "slow") await ctx.run("connect", () => sleep(1500));
                if (address === "sleeps") await ctx.sleep(hour);
                if (address === "held") await ctx.run("connect", () => gate("mail").promise);
            }),
            newsletter: async (ctx, addresses) => {
                const mail = ctx.serviceClient({ name: "mail" });
                await RestatePromise.allSettled(addresses.map((address) => mail.deliver(address)));
            },
            /** Takes the first answer. */
            race: async (ctx) => {
                const calls = ["fine", "sleeps"].map((address) => ctx.serviceClient({ name: "mail" }).deliver(address));
                await RestatePromise.race(calls);
                ctx.cancel(await calls[1].invocationId);
                await RestatePromise.allSettled(calls);
            },
            /** Gives up on its call, and continues with something else. */
            hurry: handlers.handler({ inactivityTimeout: 0 }, async (ctx) => {
                const delivery = ctx.serviceClient({ name: "mail" }).deliver("down");
                await RestatePromise.race([delivery, ctx.sleep(200)]);
                await ctx.sleep(hour);
            }),
        },
    }),
    service({
        name: "refunds",
        handlers: {
            pay: async () => {
                if (isRefundBroken) throw new TerminalError("the bank refuses");
            },
        },
    }),
    object({
        name: "cart",
        handlers: {
            add: async (ctx) => ctx.set("items", 1),
            checkout: handlers.object.exclusive({ inactivityTimeout: 0 }, async (ctx) => ctx.sleep(hour)),
        },
    }),
    workflow({ name: "approval", handlers: { run: async () => "never called" } }),
    workflow({ name: "signup", handlers: { run: async (ctx) => ctx.promise("confirmed") } }),
]);
after(() => endpoint.close());
await cluster.admin("POST", "deployments", { uri: endpoint.uri });

async function finish(...call) {
    const id = await cluster.send(...call);
    await cluster.reaches(id, "completed");
    return id;
}

const menu = (page, name) => page.getByRole("navigation", { name: "Main navigation" }).getByRole("link", { name });
const ids = (page) =>
    page.locator(".tbody a.cover").evaluateAll((links) => links.map(({ href }) => href.split("/").at(-1)));
const lists = (page, what, check) => eventually(what, async () => check(await ids(page)));

const refunds = [];
for (let time = 0; time < 10; time++) refunds.push(await finish("refunds/pay"));
const slow = await finish("mail/deliver", "slow");
const delayed = await finish("mail/deliver", "quick", { delay: "3s" });
const newsletter = await finish("mail/newsletter", ["a", "b"]);

scenario("the overview says how busy the system is, which service fails, and what runs", async (t) => {
    const page = await open(t, "overview");
    await page.getByRole("link", { name: "5 succeeded" }).waitFor();
    await page.getByRole("link", { name: /^Abide \d+\.\d+/ }).waitFor();
    assert.equal(await page.getByRole("img", { name: /^Chart/ }).count(), 3);
    const failures = page.getByRole("table", { name: "Services" }).locator(".count.red");
    await failures.waitFor();
    assert.deepEqual(await failures.allInnerTexts(), ["10"]);
    await checkView(page);
    await failures.click();
    await lists(page, "the failures", (found) => found.join() === refunds.toReversed().join());
});

scenario("the slowest call is not one that was only delayed", async (t) => {
    const page = await open(t, "overview");
    await page.getByRole("link", { name: /^p99/ }).click();
    await page.getByText("Covers all retained invocations").waitFor();
    assert.equal((await ids(page))[0], slow);
    await go(page, `invocations/${delayed}`);
    await page.getByText(/^Completed in (<?[\d.]+ ?ms|[0-2][\d.]* ?s)/).waitFor();
});

scenario("a handler's calls are listed with and without the nested ones", async (t) => {
    const page = await open(t, "overview");
    await menu(page, "Invocations").click();
    await page.getByLabel("Handler", { exact: true }).selectOption("mail/deliver");
    await lists(page, "all four", (found) => found.length === 4 && !found.includes(newsletter));
    await page.getByLabel("Hide nested calls").check();
    await page.reload();
    await lists(page, "those of clients", (found) => found.join() === [delayed, slow].join());
    // An action on all matches would include the hidden ones.
    assert.equal(await page.getByRole("group", { name: "All that match the filters" }).count(), 0);

    await go(page, "services/mail");
    await page
        .getByRole("table", { name: /^Totals/ })
        .getByRole("link", { name: "newsletter" })
        .click();
    await lists(page, "the newsletter", (found) => found.join() === newsletter);
});

scenario("an action on all matches keeps to the handler", async (t) => {
    const later = { delay: "1h" };
    const kept = await cluster.send("mail/newsletter", [], later);
    const cancelled = await cluster.send("mail/deliver", "x", later);
    const page = await open(t, "invocations?service=mail&handler=deliver&status=scheduled");
    await lists(page, "the delivery", (found) => found.join() === cancelled);
    await page
        .getByRole("group", { name: "All that match the filters" })
        .getByRole("button", { name: "More actions" })
        .click();
    await page.getByRole("menuitem", { name: /^Cancel/ }).click();
    await confirm(page, "Confirm cancellation");
    const scheduled = () => cluster.query("select id from sys_invocation where status = 'scheduled'");
    await eventually("one remains", async () => (await scheduled()).map(({ id }) => id).join() === kept);
});

scenario("the menu has workflows, objects with their holders, and limits", async (t) => {
    await finish("cart/ada/add");
    const holder = await cluster.send("cart/bob/checkout");
    await cluster.reaches(holder, "suspended");
    await cluster.send("cart/bob/add");
    await cluster.send("signup/eve/run");
    const page = await open(t, "overview");
    await menu(page, "Workflows").click();
    await row(page, "eve").waitFor();
    await page.keyboard.press("l");
    await page.getByRole("heading", { name: "Limits", level: 1 }).waitFor();
    await page.keyboard.press("o");
    await row(page, "ada").waitFor();
    assert.equal(await row(page, "ada").getByRole("link").count(), 1);
    await row(page, "bob").getByRole("link", { name: "checkout" }).click();
    await page.waitForURL(new RegExp(holder));

    await go(page, "invocations?sort=waiting");
    await lists(page, "the holder has waited longest", (found) => found[0] === holder);
});

scenario("the failed one of 40 calls is in view, and so is whether its caller waits", async (t) => {
    const addresses = Array.from({ length: 40 }, (_, index) => ({ 30: "bounces", 35: "held" })[index] ?? "fine");
    const id = await cluster.send("mail/newsletter", addresses);
    const page = await open(t, `invocations/${id}`);
    const calls = page.getByRole("region", { name: "Calls" });
    await calls.getByText("40 in total: 1 failed, 1 in flight, 38 succeeded.").waitFor();
    await calls.getByText("still waits for its calls").waitFor();
    const failed = calls.getByRole("row", { name: /#31 Failed the mailbox is full/ });
    const { y, height } = await failed.boundingBox();
    assert.ok(y + height < page.viewportSize().height);
    await checkView(page);

    await go(page, "invocations?service=mail&handler=deliver&status=active");
    await row(page, "deliver").click();
    await fact(page, "Called by").getByText("still waits for the result").waitFor();
    gate("mail").resolve();
    await fact(page, "Called by").getByText("has received the result").waitFor();
});

scenario("a caller that has given up on its call no longer waits", async (t) => {
    const id = await cluster.send("mail/hurry");
    await eventually("the timeout", async () => {
        const steps = await cluster.query(
            `select index from sys_journal where id = '${id}' and entry_type = 'Command: Sleep'`,
        );
        return steps.length === 2;
    });
    const page = await open(t, `invocations/${id}`);
    const calls = page.getByRole("region", { name: "Calls" });
    await calls.getByText("no longer waits for the result").waitFor();
    await calls.getByRole("row", { name: /Retrying the server is down/ }).click();
    await fact(page, "Called by").getByText("no longer waits for the result").waitFor();
    await page.getByText("an error that is not terminal").first().waitFor();
});

scenario("a paused caller still waits, on its own page too", async (t) => {
    const id = await cluster.send("mail/newsletter", ["down"]);
    const page = await open(t, `invocations/${id}`);
    const calls = page.getByRole("region", { name: "Calls" });
    await calls.getByText("1 stuck").waitFor();
    await cluster.admin("PATCH", `invocations/${id}/pause`);
    await status(page, "Paused").waitFor();
    await page.reload();
    await calls.getByText("has not received 1 of the results").waitFor();
    await calls.getByText("still waits for the result").waitFor();
});

scenario("a cancelled call is not a failure, in a total or behind it", async (t) => {
    const page = await open(t, `invocations/${await finish("mail/race")}`);
    await page.getByText("2 in total: 1 succeeded, 1 cancelled.").waitFor();
    await go(page, "overview");
    await page.getByRole("link", { name: "11 failed" }).click();
    await lists(page, "as many as the total", (found) => found.length === 11);
    await button(page, "Failed or cancelled 11").waitFor();
});

scenario("a restarted failure is neither red nor offered for a repair", async (t) => {
    isRefundBroken = false;
    const page = await open(t, `invocations/${refunds[0]}`);
    await button(page, "Repair").waitFor();
    await cluster.admin("PATCH", `invocations/${refunds[0]}/restart-as-new`);
    await page.reload();
    await status(page, "Restarted").waitFor();
    assert.equal(await button(page, "Repair").or(page.locator(".note.red")).count(), 0);
    await page.getByRole("link", { name: "Open the restart" }).click();
    await status(page, "Succeeded").waitFor();
    for (const order of ["", "&sort=oldest"]) {
        await go(page, `invocations?service=refunds&status=failed${order}`);
        await row(page, "Restarted").waitFor();
        assert.equal(await page.locator(".tbody .badge.red").count(), 9);
    }
});

scenario("a sorted list says that it covers only the newest invocations until it has read all", async (t) => {
    await ingest(cluster.urlOf(cluster.nodes[0].ingress), {
        service: "mail",
        handler: "deliver",
        count: 600,
        delay: hour,
    });
    const page = await open(t, "overview");
    const released = Promise.withResolvers();
    await page.route("**/query", async (route) => {
        const query = route.request().postData();
        if (query.includes("order by completed_at") && !query.includes(" id in (")) await released.promise;
        await route.fallback();
    });
    await go(page, "invocations?sort=slowest");
    await page.getByText("This view covers only the newest 200 invocations.").waitFor();
    assert.ok(!(await ids(page)).includes(slow));
    released.resolve();
    await page.getByText(/Covers all retained invocations.*The first 500 are shown/).waitFor();
    assert.ok((await ids(page)).includes(slow));
});

scenario("the results of services say that the part of a dead node is missing", async (t) => {
    t.after(() => cluster.run("start"));
    await cluster.run("kill", "node3");
    const page = await open(t, "services", { expected: /503/ });
    await page.getByText("its part of the results of the last day is missing").waitFor();
    await row(page, "mail")
        .getByText(/^\d+\+$/)
        .first()
        .waitFor();
});
