// The services of `tests/it/interventions/`. Each path serves them: `/changed` with another greeting, all others unchanged.
//
// Prints `listening on 127.0.0.1:PORT`, and `note WHAT VALUE` for what the tests observe.
import * as http2 from "node:http2";

import * as restate from "@restatedev/restate-sdk";

const HOUR = 3_600_000;
const note = (what, value) => console.log(`note ${what} ${value}`);

async function ask(ctx, name) {
  const approval = ctx.awakeable();
  const paymentKey = ctx.rand.uuidv4();
  await ctx.run("ask", () => note(name, approval.id));
  return { paymentKey, answer: await approval.promise.orTimeout(HOUR) };
}

function fail() {
  throw new Error("the provider is down");
}

const Loan = restate.workflow({ name: "Loan", handlers: { run: ask, status: async () => "open" } });

const Trip = restate.service({
  name: "Trip",
  options: { inactivityTimeout: 100 },
  handlers: {
    // Calls itself `depth` times. Each level compensates, which takes until its sleep is ended.
    book: async (ctx, depth) => {
      try {
        await (depth > 0 ? ctx.serviceClient(Trip).book(depth - 1) : ctx.sleep(HOUR));
      } catch {
        await ctx.sleep(2 * HOUR);
        return "refunded";
      }
    },
    // Its callee fails at once when it is cancelled.
    plan: async (ctx) => {
      try {
        await ctx.serviceClient(Trip).wait();
      } catch {
        await ctx.sleep(HOUR);
        return "refunded";
      }
    },
    wait: (ctx) => ctx.sleep(HOUR),
    // Its compensation is a call to the same service.
    reserve: async (ctx) => {
      try {
        await ctx.sleep(HOUR);
      } catch {
        await ctx.serviceClient(Trip).wait();
        return "refunded";
      }
    },
  },
});

const Cart = restate.object({
  name: "Cart",
  handlers: {
    wait: (ctx) => ctx.sleep(HOUR),
    lock: async (ctx) => {
      const [other, own] = ["other", ctx.key].map((key) => ctx.objectClient(Cart, key).wait());
      await restate.RestatePromise.all([other, own]);
    },
    // Holds its own key while it waits for one that all carts share.
    debit: async (ctx) => {
      note("debit", ctx.key);
      await ctx.objectClient(Cart, "bank").wait();
    },
    checkout: restate.handlers.object.shared((ctx) => ctx.objectClient(Cart, ctx.key).debit()),
    abandon: async (ctx) => {
      ctx.objectClient(Cart, ctx.key).wait();
      await ctx.sleep(HOUR);
    },
    long: async (ctx) => {
      const sleep = ctx.sleep(HOUR);
      for (let count = 0; count < 1100; count++) ctx.set("count", count);
      await sleep;
    },
    publish: async (ctx) => {
      const approval = ctx.awakeable();
      ctx.set("approval", approval.id);
      await ctx.sleep(HOUR);
      await approval.promise;
    },
  },
});

const Mail = restate.service({
  name: "Mail",
  options: { retryPolicy: { initialInterval: 2000, exponentiationFactor: 1, maxAttempts: 3, onMaxAttempts: "pause" } },
  handlers: {
    deliver: async () => fail(note("deliver", Date.now())),
    step: (ctx) => {
      const policy = { maxRetryAttempts: 3, initialRetryInterval: 2000, retryIntervalFactor: 1 };
      return ctx.run("deliver", () => fail(note("step", Date.now())), policy);
    },
  },
});

function endpoint(greeting) {
  const Order = restate.service({
    name: "Order",
    options: { retryPolicy: { maxAttempts: 1, onMaxAttempts: "pause" } },
    handlers: {
      ask,
      greet: async () => greeting,
      approve: async (ctx, [id, answer]) => ctx.resolveAwakeable(id, answer),
      charge: (ctx) => ctx.run("charge", () => new Promise((done) => setTimeout(done, 50)).then(fail)).orTimeout(HOUR),
      crash: async (ctx) => fail(await ctx.run("read", () => {})),
      rest: async (ctx) => {
        await ctx.run("approve", () => {}).orTimeout(HOUR);
        await ctx.sleep(2 * HOUR);
      },
      listen: async (ctx) => {
        await ctx.run("approve", () => {}).orTimeout(HOUR);
        await ctx.awakeable().promise;
      },
      decide: async (ctx) => {
        await ctx.run("ask", () => {});
        await ctx.signal("approved");
      },
      remind: async (ctx) => {
        const approval = ctx.awakeable();
        await approval.promise.orTimeout(1).catch(() => {});
        await ctx.sleep(HOUR);
        await approval.promise;
      },
    },
  });
  const Bank = restate.object({
    name: "Bank",
    options: { retryPolicy: { initialInterval: HOUR, maxInterval: HOUR } },
    handlers: {
      // Only the changed version succeeds.
      pay: async (ctx, message) => {
        await ctx.run("reserve", () => "reserved");
        if (greeting === "Hello") throw new Error(message);
      },
      audit: restate.handlers.object.exclusive({ retryPolicy: { maxAttempts: 1, onMaxAttempts: "pause" } }, async () => {
        if (greeting === "Hello") throw new Error("no auditor");
      }),
      refuse: async (ctx, message) => {
        if (greeting === "Hello") throw new restate.TerminalError(message);
      },
      // Passes the id of an awakeable on in a step and in its state, and fails unless it is the changed version.
      lend: async (ctx) => {
        const approval = ctx.awakeable();
        await ctx.run("ask", () => note(ctx.key, approval.id));
        ctx.set("approval", approval.id);
        await ctx.run("reserve", () => {
          if (greeting === "Hello") throw new restate.TerminalError("no money");
        });
        return await approval.promise;
      },
      fill: async (ctx, length) => ctx.set("history", "x".repeat(length)),
    },
  });
  return restate.createEndpointHandler({ services: [Loan, Trip, Cart, Mail, Order, Bank], logger() {} });
}

const [unchanged, changed] = ["Hello", "Hi"].map(endpoint);
const server = http2.createServer((request, response) =>
  (request.url.startsWith("/changed") ? changed : unchanged)(request, response),
);
server.listen(0, "127.0.0.1", () => console.log(`listening on 127.0.0.1:${server.address().port}`));
