// Follows the advice of the UI after a failure, answers its questions, and counts the effects.
import assert from "node:assert/strict";
import { checkDialog, checkView } from "../visit.mjs";
import { eventually } from "./cluster.mjs";
import { sdk } from "./shop.mjs";
import { act, button, cluster, confirm, deploy, go, open, scenario, status, step, why } from "./site.mjs";

const pausesAtOnce = { retryPolicy: { maxAttempts: 1, onMaxAttempts: "pause" } };

const incident = (page, handler) => page.locator(".incident", { hasText: handler });

async function complete(target, input) {
    const id = await cluster.send(target, input);
    await cluster.reaches(id, "completed");
    return id;
}

/** Asks for a repair that ends in a doubt. Returns the choices in their order. */
async function choicesOf(page, within = page) {
    await button(within, "Repair").click();
    const choices = page.locator(".choice").getByRole("button");
    await choices.first().waitFor();
    assert.equal(await page.locator(".choice .primary").count(), 0);
    return choices.allInnerTexts();
}

/** Clicks an answer, and confirms it. */
async function answer(page, label, within = page) {
    await button(within.locator(".choice"), label).click();
    await page.locator(".choice").first().waitFor({ state: "detached" });
    await checkDialog(page);
    await confirm(page, label);
}

async function previewOf(page) {
    const list = (name) => page.getByRole("region", { name });
    await list("Steps that are kept").waitFor();
    return {
        kept: await list("Steps that are kept").locator("strong").allInnerTexts(),
        again: await list("Steps that run again").locator("strong").allInnerTexts(),
        keepsRandom: await page.getByText("ctx.rand keeps its values").isVisible(),
    };
}

for (const [kind, target] of [
    ["service", "upgrade/run"],
    ["workflow", "booking/ada/run"],
]) {
    scenario(`a ${kind} that has refunded starts over with a new payment key`, async (t) => {
        const [name] = target.split("/");
        const effects = [];
        const keys = new Set();
        const run = async (ctx) => {
            keys.add(ctx.rand.uuidv4());
            await ctx.run("charge", () => effects.push("charge"));
            try {
                await ctx.run("deliver", () => {
                    if (!effects.includes("refund")) throw new sdk.TerminalError("quota exceeded");
                    effects.push("deliver");
                });
            } catch (error) {
                if (error instanceof sdk.TerminalError) await ctx.run("refund", () => effects.push("refund"));
                throw error;
            }
        };
        await deploy(t, sdk[kind]({ name, handlers: { run } }));
        await complete(target);
        const page = await open(t, "overview");
        assert.deepEqual(await choicesOf(page, incident(page, `${name}/run`)), [
            "No, continue them",
            "Yes to both, start them over",
            "It would not take effect, or is not wanted any more",
        ]);
        await page
            .getByText("Repeats 2 finished steps in each: ‘charge’ and ‘refund’. Retries ‘deliver’, which")
            .waitFor();
        await checkDialog(page);
        await answer(page, "Yes to both, start them over");
        await eventually("it is delivered", () => effects.includes("deliver"));
        assert.deepEqual(effects, ["charge", "refund", "charge", "deliver"]);
        assert.equal(keys.size, 2);
        await incident(page, `${name}/run`).waitFor({ state: "detached" });
    });
}

scenario("an object whose charge got no answer continues with the same payment key", async (t) => {
    const keys = [];
    const renew = async (ctx) => {
        const month = (await ctx.get("month")) ?? 0;
        const key = ctx.rand.uuidv4();
        await ctx.run("price", () => 12);
        await ctx.run("charge", () => {
            keys.push(key);
            if (keys.length === 1) throw new sdk.TerminalError("gateway timeout");
        });
        ctx.set("month", month + 1);
    };
    await deploy(t, sdk.object({ name: "subscription", handlers: { renew } }));
    const page = await open(t, `invocations/${await complete("subscription/ada/renew")}`);
    assert.deepEqual(await choicesOf(page), [
        "Yes, continue them",
        "Yes, but start them over and repeat ‘price’",
        "No, dismiss them",
    ]);
    await page.getByText("Keeps ‘price’. Retries ‘charge’. Repeats no finished step. Payment keys stay.").waitFor();
    await answer(page, "Yes, continue them");
    await page.getByRole("link", { name: "Open it" }).click();
    await status(page, "Succeeded").waitFor();
    assert.deepEqual(keys, [keys[0], keys[0]]);
});

scenario("a later call of the key is a doubt, and the old call can be dismissed", async (t) => {
    const set = async (ctx, wanted) =>
        ctx.run("switch", () => {
            if (wanted === "suspended") throw new sdk.TerminalError("the directory is down");
        });
    await deploy(t, sdk.object({ name: "account", handlers: { set } }));
    for (const wanted of ["suspended", "active"]) await complete("account/ada/set", wanted);
    const page = await open(t, "overview");
    await choicesOf(page, incident(page, "account/set"));
    await page.getByText("which has succeeded since, and could override it").waitFor();
    await answer(page, "No, dismiss them");
    await incident(page, "account/set").waitFor({ state: "detached" });
});

scenario("the answers about a loop count all finished steps that they repeat", async (t) => {
    const all = async (ctx) => {
        for (let customer = 0; customer < 50; customer++) {
            // Names that differ only in digits would show the plan that this is a loop.
            const name = String(customer).replace(/\d/g, (digit) => "abcdefghij"[digit]);
            const bill = ctx.run(`bill ${name}`, () => {
                if (customer === 1) throw new sdk.TerminalError("unknown currency");
            });
            await bill.catch(() => {});
        }
        throw new sdk.TerminalError("a bill has failed");
    };
    await deploy(t, sdk.service({ name: "bills", handlers: { all } }));
    const page = await open(t, `invocations/${await complete("bills/all")}`);
    await choicesOf(page);
    await page.getByText("Can repeat 48 finished steps in each").waitFor();
    await page.getByText("Repeats 49 finished steps in each").waitFor();
    await confirm(page, "Close");
    await step(page, "bill b").locator(".select").click();
    await button(page, "Restart from here").click();
    await page.getByText("48 finished steps run again").waitFor();
    await page.getByText("and 29 more").waitFor();
    assert.equal(await page.getByRole("dialog").evaluate((dialog) => dialog.scrollTop), 0);
    await checkDialog(page);
});

scenario("a callee with a stale step is killed as a failure, and its caller finishes", async (t) => {
    const effects = [];
    let logins = 0;
    const push = async (ctx) => {
        await ctx.run("build", () => effects.push("build"));
        const token = await ctx.run("login", () => ++logins);
        await ctx.run("upload", () => {
            if (token === 1) throw new Error("the token has expired");
            effects.push("upload");
        });
    };
    const images = sdk.service({ name: "images", options: pausesAtOnce, handlers: { push } });
    const migrate = async (ctx) => {
        await ctx.run("charge", () => effects.push("charge"));
        await ctx.serviceClient(images).push();
        await ctx.run("go live", () => effects.push("live"));
    };
    await deploy(t, images, sdk.service({ name: "sites", handlers: { migrate } }));
    const page = await open(t, `invocations/${await cluster.send("sites/migrate")}`);
    await why(page).getByRole("link", { name: "images/push" }).first().click();
    await status(page, "Paused").waitFor();
    await button(why(page), "Kill as failure").waitFor();
    await checkView(page);
    await button(why(page), "Kill as failure").click();
    await page.getByText("may compensate").waitFor();
    await confirm(page, "Kill as failure");
    await status(page, "Failed").waitFor();
    await step(page, "login").locator(".select").click();
    await button(page, "Restart from here").click();
    assert.deepEqual(await previewOf(page), { kept: ["build"], again: ["login", "upload"], keepsRandom: true });
    await confirm(page, "Restart from here");
    await page.getByRole("link", { name: "Open it" }).click();
    await status(page, "Succeeded").waitFor();
    await go(page, "overview");
    await button(incident(page, "sites/migrate"), "Repair").click();
    await confirm(page, "Repair");
    await eventually("the site is live", () => effects.includes("live"));
    assert.deepEqual(effects, ["charge", "build", "upload", "live"]);
});

scenario("work that does not fit the fixed code stays an incident, and restarts from a step", async (t) => {
    const effects = [];
    const release = (isBad) => {
        const make = async (ctx) => {
            await ctx.run("dump", () => effects.push("dump"));
            if (isBad) {
                await ctx.run("load options", () => ({}));
                throw new Error("no format");
            }
            await ctx.run("upload", () => effects.push("upload"));
        };
        return sdk.service({ name: "exports", options: pausesAtOnce, handlers: { make } });
    };
    await deploy(t, release(true));
    await cluster.reaches(await cluster.send("exports/make"), "paused");
    await deploy(t, release(false));
    const page = await open(t, "overview");
    const group = incident(page, "exports/make");
    await button(group, "Resume on latest").click();
    await confirm(page, "Resume on latest");
    await page.getByText("Done for 0 of 1").waitFor();
    await checkView(page);
    await button(group, "Kill as failure").click();
    await confirm(page, "Kill as failure");
    const [first] = await choicesOf(page, group);
    assert.equal(first, "Yes, restart them from step 3");
    await page.getByText("Keeps ‘dump’.").waitFor();
    await answer(page, first);
    await eventually("it is uploaded", () => effects.includes("upload"));
    assert.deepEqual(effects, ["dump", "upload"]);
});

scenario("a bad input that outlasts its cancellation is killed, which frees its key", async (t) => {
    const record = async (_, usage) => usage.gigabytes.toFixed();
    await deploy(t, sdk.object({ name: "meter", options: pausesAtOnce, handlers: { record } }));
    const bad = await cluster.send("meter/ada/record", {});
    const good = await cluster.send("meter/ada/record", { gigabytes: 1 });
    await cluster.reaches(bad, "paused");
    const page = await open(t, `invocations/${bad}`);
    await act(page, "Cancel", { confirm: "Confirm cancellation" });
    await page.getByText("Cancellation requested").waitFor();
    await go(page, `invocations/${good}`);
    await why(page).getByText("fails before it can receive the cancellation").waitFor();
    await checkView(page);
    await button(why(page), "Kill").click();
    await confirm(page, "Kill");
    await status(page, "Succeeded").waitFor();
});

scenario("an incident has one question for each shape, and one answer settles all its sales", async (t) => {
    const effects = { charge: 0, refund: 0, mark: 0, print: 0 };
    let isDown = true;
    const buy = async (ctx, reaction) => {
        await ctx.run("charge", () => effects.charge++);
        try {
            await ctx.run("print", () => {
                if (isDown) throw new sdk.TerminalError("the printer is down");
                effects.print++;
            });
        } catch (error) {
            if (error instanceof sdk.TerminalError) await ctx.run(reaction, () => effects[reaction]++);
            throw error;
        }
    };
    await deploy(t, sdk.service({ name: "sale", handlers: { buy } }));
    await Promise.all(Array.from({ length: 30 }, (_, number) => complete("sale/buy", number < 10 ? "refund" : "mark")));
    isDown = false;
    const page = await open(t, "overview");
    for (const [headline, label, printed] of [
        ["20 of sale/buy", "No, continue them", 20],
        ["10 of sale/buy", "Yes to both, start them over", 30],
    ]) {
        await choicesOf(page, incident(page, "sale/buy"));
        await checkDialog(page);
        await answer(page, label, page.locator(".question", { hasText: headline }));
        await eventually("the tickets are printed", () => effects.print === printed);
    }
    assert.deepEqual(effects, { charge: 40, refund: 10, mark: 20, print: 30 });
    await incident(page, "sale/buy").waitFor({ state: "detached" });
});

scenario("the resume of an incident lists a call whose caller has ended, which can then be cancelled", async (t) => {
    const printed = [];
    let isDown = true;
    const issue = (ctx, order) =>
        ctx.run("print", () => {
            if (isDown) throw new Error("the printer is down");
            printed.push(order);
        });
    const printer = sdk.service({ name: "printer", options: pausesAtOnce, handlers: { issue } });
    const buy = (ctx, patience) => ctx.serviceClient(printer).issue(patience).orTimeout(patience);
    await deploy(t, printer, sdk.service({ name: "box", handlers: { buy } }));
    await cluster.send("box/buy", 3_600_000);
    await complete("box/buy", 1);
    const page = await open(t, "overview");
    const group = incident(page, "printer/issue");
    await group.getByText("2 paused").waitFor();
    isDown = false;
    await button(group, "Resume").click();
    await page.getByRole("region", { name: "Left out: a caller no longer waits" }).waitFor();
    await checkDialog(page);
    await confirm(page, "Resume");
    await group.getByText("1 paused").waitFor();
    await button(group, "Resume").click();
    await confirm(page, "No, cancel them");
    await confirm(page, "Confirm cancellation");
    await group.waitFor({ state: "detached" });
    assert.deepEqual(printed, [3_600_000]);
});
