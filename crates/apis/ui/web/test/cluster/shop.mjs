// The services of the scenarios: a small shop, whose steps wait for the test where a test has to see them.
import assert from "node:assert/strict";
import { createServer } from "node:http2";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";

const services = new URL("../../../../../../tests/cluster/services/typescript/package.json", import.meta.url);
export const sdk = createRequire(services)("@restatedev/restate-sdk");
const { RestatePromise, TerminalError, createEndpointHandler, handlers, object, serde, service, workflow } = sdk;

export const hour = 3_600_000;

const gates = new Map();

/** A step waits at its gate until the test opens it. */
export function gate(name) {
    const known = gates.get(name) ?? Promise.withResolvers();
    gates.set(name, known);
    return known;
}

/** Text that would run if it were ever taken for more than text. */
export const hostile = `<img src=x onerror="alert(1)"></script><script>alert(2)</script>javascript:alert(3)`;
export const element = { type: "img", props: { dangerouslySetInnerHTML: { __html: hostile } }, __v: 1 };

/** What a test can repair. */
export const defects = { invoice: true };

const cart = serde.json.schema({
    type: "object",
    required: ["order", "items"],
    properties: {
        order: { type: "string" },
        items: { type: "array", items: { type: "string" } },
        express: { type: "boolean" },
    },
});

const checkout = {
    name: "checkout",
    handlers: {
        // Its next attempt is far away, so that a list of failing invocations does not change.
        invoice: handlers.handler({ retryPolicy: { initialInterval: hour } }, async () => {
            if (defects.invoice) throw new Error("no tax rate for 2027");
        }),
        /** Three steps, of which two wait for the test. */
        place: handlers.handler({ retryPolicy: { maxInterval: 2000 } }, async (ctx, order) => {
            await ctx.run("validate", () => "valid");
            await ctx.run("reserve", () => gate(`${order} reserve`).promise);
            await ctx.run("charge card", () => gate(`${order} charge`).promise);
            return `${order} placed`;
        }),
        /** Calls two other services, one after the other. */
        order: async (ctx, order) => {
            await ctx.serviceClient({ name: "payments" }).charge(order);
            await ctx.objectClient({ name: "inventory" }, "A-1031").take(1);
            return order;
        },
        quote: handlers.handler({ input: cart, description: "Prices a cart." }, async (_, { items }) => ({
            total: 12 * items.length,
        })),
        /** Of its parallel steps, only one determines how long it takes. */
        report: async (ctx) => {
            const sums = ["country", "product"].map((group) => ctx.run(`sum by ${group}`, () => sleep(100)));
            await RestatePromise.all([...sums, ctx.run("draw charts", () => sleep(2000))]);
        },
        refuse: async (ctx, order) => {
            const receipt = await ctx.run("charge card", () => `receipt of ${order} ${Math.random()}`);
            await ctx.run("ship", () => gate(`${order} ship`).promise);
            throw new TerminalError(`${order} is not sold here (${receipt})`, { errorCode: 422 });
        },
        wait: handlers.handler({ inactivityTimeout: 0 }, async (ctx) => ctx.sleep(hour)),
    },
};

const payments = {
    name: "payments",
    handlers: {
        charge: async (ctx, order) => {
            await ctx.run("authorize", () => order);
            await ctx.run("capture", () => order);
            return { receipt: order };
        },
        refund: handlers.handler({ retryPolicy: { initialInterval: hour, maxInterval: hour } }, async (ctx) =>
            ctx.run("refund card", () => Promise.reject(new Error("the bank does not respond"))),
        ),
    },
};

const inventory = {
    name: "inventory",
    handlers: {
        take: async (ctx, count) => {
            const stock = ((await ctx.get("stock")) ?? 10) - count;
            ctx.set("stock", stock);
            return stock;
        },
        recount: handlers.object.exclusive({ inactivityTimeout: 0 }, async (ctx) => ctx.sleep(hour)),
        /** Holds its key for a call that keeps failing. */
        return: async (ctx) => ctx.serviceClient({ name: "payments" }).refund(),
        /** Sets the stock once the test allows it. */
        correct: async (ctx, stock) => {
            await ctx.run("count", () => gate(`correct ${ctx.key}`).promise);
            ctx.set("stock", stock);
        },
        large: async (ctx, bytes) => ctx.set("image", "x".repeat(bytes)),
        /** Has a journal with this many steps. */
        audit: async (ctx, steps) => {
            for (let step = 0; step < steps; step++) ctx.set("audited", step);
        },
    },
};

const attack = {
    name: "attack",
    handlers: {
        run: async (ctx, input) => {
            await ctx.run(hostile, () => input);
            ctx.set(hostile, hostile);
            ctx.set("element", input);
            throw new TerminalError(hostile);
        },
        echo: async (ctx, bytes) => bytes.length,
    },
};

/** A version of a workflow: `incompatible` has another first step, and `broken` fails after that step. */
export function parcels(version) {
    // A failed attempt is not repeated while the test runs.
    const options = { inactivityTimeout: 0, retryPolicy: { initialInterval: hour, maxInterval: hour } };
    const run = handlers.workflow.workflow(options, async (ctx, wait) => {
        if (version === "incompatible") await ctx.run(hostile, () => 2);
        await ctx.run("pack", () => "packed");
        if (version === "broken") throw new Error("no carrier for this parcel");
        if (wait === "rejection") throw new TerminalError("address rejected");
        if (wait === "sleep") await ctx.sleep(hour);
        return wait === "approval" ? await ctx.awakeable().promise : "sent";
    });
    return workflow({ name: "parcel", handlers: { run } });
}

/** A version of a service that bills customers. The broken one pauses each invocation with an error that names it. */
export function billing(version) {
    const retryPolicy = { maxAttempts: 1, onMaxAttempts: "pause" };
    const bill = handlers.handler({ retryPolicy }, async (ctx, customer) => {
        await ctx.run("look up", () => customer);
        if (version === "broken") throw new Error(`no tax rate for customer ${customer}`);
        return `billed ${customer}`;
    });
    const remind = async () => {
        if (version === "broken") throw new TerminalError("the template is missing");
    };
    return service({ name: "billing", handlers: { bill, remind } });
}

/** A workflow that charges, waits for a signal and hands over a bike. `ledger` has its charges and its broken keys. */
export function rentals(ledger) {
    const run = async (ctx) => {
        await ctx.run("charge", () => ledger.charges.push(ctx.key));
        await ctx.promise("signed");
        await ctx.run("hand over", () => {
            if (ledger.broken.has(ctx.key)) throw new TerminalError("the lock is jammed");
        });
        return "rented";
    };
    const sign = async (ctx) => ctx.promise("signed").resolve(true);
    return [
        workflow({ name: "rental", handlers: { run, sign } }),
        object({ name: "station", handlers: { take: inventory.handlers.take } }),
    ];
}

/** Each handler makes three attempts that fail in the same way. */
export function mailer() {
    const failing = (onMaxAttempts) =>
        handlers.handler({ retryPolicy: { initialInterval: 10, maxAttempts: 3, onMaxAttempts } }, async () => {
            throw new Error("the mail server is down");
        });
    return service({ name: "mailer", handlers: { pause: failing("pause"), kill: failing("kill") } });
}

/** A version of the shop with another handler, and without one. */
export const nextShop = [
    service({ ...payments, handlers: { charge: payments.handlers.charge, cancel: async () => {} } }),
    service({ name: "invoices", handlers: { print: async () => {} } }),
];

/** An endpoint with the shop, or with other services. It can go down and come back at the same address. */
export class Shop {
    static async start(services = [service(checkout), service(payments), object(inventory), object(attack)]) {
        const shop = new Shop();
        shop.handler = createEndpointHandler({ services, logger: () => {} });
        await shop.listen();
        return shop;
    }

    async listen() {
        this.sessions = new Set();
        this.server = createServer(this.handler);
        this.server.on("session", (session) => this.sessions.add(session));
        await new Promise((resolve) => this.server.listen(this.port ?? 0, "127.0.0.1", resolve));
        this.port = this.server.address().port;
        this.uri = `http://127.0.0.1:${this.port}`;
    }

    async close() {
        assert.ok(this.server);
        const closed = new Promise((resolve) => this.server.close(resolve));
        for (const session of this.sessions) session.destroy();
        await closed;
    }
}
