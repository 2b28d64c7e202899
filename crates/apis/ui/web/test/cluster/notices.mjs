// A failure reaches a person, who repairs it without a second charge and without interrupting a refund.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { checkDialog, checkView } from "../visit.mjs";
import { eventually } from "./cluster.mjs";
import { sdk } from "./shop.mjs";
import { act, button, cluster, confirm, deploy, open, scenario, status } from "./site.mjs";

/** A mock of a chat's webhook. */
async function startChat(t) {
    const messages = [];
    const server = createServer(async (request, response) => {
        messages.push(await text(request));
        response.end();
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    t.after(() => server.close().closeAllConnections());
    return { messages, url: `http://127.0.0.1:${server.address().port}/` };
}

scenario(
    "a broken payment makes one message, whose link leads to a repair with one charge for each order",
    async (t) => {
        const chat = await startChat(t);
        const charges = [];
        let isBroken = true;
        const charge = (ctx, order) =>
            ctx.run("charge", () => {
                if (isBroken) throw new sdk.TerminalError("the gateway rejects our key");
                charges.push(order);
            });
        const till = sdk.service({ name: "till", handlers: { charge } });
        const place = async (ctx, order) => ctx.serviceClient(till).charge(order);
        const report = async (ctx, { incidents }) => {
            const body = incidents.map(({ handler, link }) => `${handler} ${link}`).join("\n");
            await ctx.run("post", async () => void (await fetch(chat.url, { method: "POST", body })));
        };
        await deploy(
            t,
            till,
            sdk.service({ name: "store", handlers: { place } }),
            sdk.service({ name: "pager", handlers: { report } }),
        );
        const overview = await open(t, "overview");
        await overview.getByText("Nobody is told of new incidents").waitFor();
        const orders = [1, 2, 3, 4, 5];
        for (const order of orders) await cluster.reaches(await cluster.send("store/place", order), "completed");
        await cluster.abide("incidents", "notify", "pager/report");
        t.after(() => cluster.admin("DELETE", "api/v1/incidents/handler"));
        await eventually("the chat has a message", () => chat.messages.length > 0);
        await overview.getByText("New incidents are reported to pager/report").waitFor();
        await checkView(overview);

        isBroken = false;
        const link = new URL(chat.messages[0].match(/^till\/charge (.*)$/m)[1]);
        const page = await open(t, link.href.split("/ui/")[1], { origin: link.origin });
        await button(page, "Repair all").click();
        await confirm(page, "Repair");
        await eventually("all are charged", () => charges.length >= orders.length);
        assert.deepEqual(charges.toSorted(), orders);
        assert.equal(chat.messages.length, 1);
    },
);

scenario("a second cancellation leaves the refund alone, and only an interruption ends it", async (t) => {
    const effects = [];
    const book = async (ctx) => {
        await ctx.sleep(3_600_000).catch(async (error) => {
            await ctx.run("begin", () => effects.push("begin"));
            await ctx.sleep(3_600_000);
            throw error;
        });
    };
    await deploy(t, sdk.service({ name: "journey", handlers: { book } }));
    const id = await cluster.send("journey/book");
    const page = await open(t, `invocations/${id}`);
    await page.locator(".step").first().waitFor();
    await act(page, "Cancel", { confirm: "Confirm cancellation" });
    await eventually("the refund has begun", () => effects.length > 0);
    await button(page, "Cancel").click();
    await page.getByRole("dialog", { name: "Already cancelled" }).waitFor();
    await checkDialog(page);
    await page.keyboard.press("Escape");
    const [row] = await cluster.query(`select status from sys_invocation where id = '${id}'`);
    assert.notEqual(row.status, "completed");
    await act(page, "Interrupt the compensation");
    await status(page, "Cancelled").waitFor();
});

scenario("the restart of a callee asks again if its caller has refunded", async (t) => {
    let tries = 0;
    const print = (ctx) =>
        ctx.run("print", () => {
            if (++tries === 1) throw new sdk.TerminalError("no paper");
        });
    const press = sdk.service({ name: "press", handlers: { print } });
    const sell = async (ctx) => {
        await ctx
            .serviceClient(press)
            .print()
            .catch(() => ctx.run("refund", () => {}));
    };
    await deploy(t, press, sdk.service({ name: "kiosk", handlers: { sell } }));
    const sale = await cluster.send("kiosk/sell");
    await cluster.reaches(sale, "completed");
    const [{ id }] = await cluster.query(`select id from sys_invocation where invoked_by_id = '${sale}'`);
    const page = await open(t, `invocations/${id}`);
    await act(page, "Restart");
    await page.getByText("A caller may have undone its work").waitFor();
    await checkDialog(page);
    assert.equal(tries, 1);
    await confirm(page, "Restart all the same");
    await eventually("it is printed", () => tries === 2);
});
