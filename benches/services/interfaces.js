// The services of the case `interfaces`. The port after PORT reports their progress, so that the case need not poll the server.
import { randomBytes } from "node:crypto";
import http from "node:http";
import http2 from "node:http2";
import * as restate from "@restatedev/restate-sdk";

const KEEP = { journalRetention: { days: 1 }, idempotencyRetention: { days: 1 } };
const FORGET = { journalRetention: 0 };
const SUSPEND = { inactivityTimeout: 0 };
const PAUSE = { retryPolicy: { maxAttempts: 1, onMaxAttempts: "pause" } };
const HANDLERS_OF_WIDE_SERVICE = 10;

let ended = 0;
let isBroken = true;
const awakeables = new Set();

/** @param {restate.Context} ctx */
async function wait(ctx) {
  const { id, promise } = ctx.awakeable();
  awakeables.add(id);
  // A cancellation also ends the handler.
  await promise.catch((error) => {
    ended++;
    throw error;
  });
  ended++;
}

const bench = restate.service({
  name: "Bench",
  options: FORGET,
  handlers: {
    /** @param {restate.Context} ctx @param {unknown} input */
    echo: async (ctx, input) => input,

    end: async () => {
      ended++;
    },
  },
});

const order = restate.object({
  name: "Order",
  options: KEEP,
  handlers: {
    /** @param {restate.ObjectContext} ctx @param {{customer: string, total: number}} order */
    put: async (ctx, order) => {
      await ctx.run("charge", () => order.total);
      ctx.set("order", order);
      if (order.total % 100 === 50) throw new restate.TerminalError(`card of ${order.customer} declined`);
      return order.total;
    },
  },
});

/** An object with many entries. @param {string} name @param {boolean} enableLazyState */
function entries(name, enableLazyState) {
  return restate.object({
    name,
    options: { ...FORGET, enableLazyState },
    handlers: {
      /** @param {restate.ObjectContext} ctx @param {number} count */
      fill: async (ctx, count) => {
        for (let index = 0; index < count; index++) {
          const note = randomBytes(60).toString("hex");
          ctx.set(`e${index}`, { customer: `c${index}`, city: "Oslo", total: index % 1000, note });
        }
      },

      /** @param {restate.ObjectContext} ctx */
      add: async (ctx) => {
        const entry = await ctx.get("e1");
        const at = await ctx.date.now();
        ctx.set("e1", { ...entry, at });
      },

      /** @param {restate.ObjectContext} ctx */
      keys: async (ctx) => (await ctx.stateKeys()).length,

      /** @param {restate.ObjectContext} ctx */
      clear: async (ctx) => ctx.clearAll(),
    },
  });
}

const approval = restate.service({ name: "Approval", options: { ...KEEP, ...SUSPEND }, handlers: { wait } });

const bulk = restate.service({ name: "Bulk", options: { ...KEEP, ...SUSPEND }, handlers: { wait } });

const waiter = restate.service({
  name: "Waiter",
  options: { ...FORGET, ...SUSPEND },
  handlers: {
    wait,

    /** @param {restate.Context} ctx @param {number} milliseconds */
    nap: async (ctx, milliseconds) => {
      await ctx.sleep(milliseconds);
      ended++;
    },
  },
});

const stuck = restate.service({
  name: "Stuck",
  options: { ...KEEP, ...PAUSE },
  handlers: {
    run: async () => {
      throw new Error("the database is down");
    },
  },
});

const flaky = restate.service({
  name: "Flaky",
  options: { ...FORGET, ...PAUSE },
  handlers: {
    run: async () => {
      if (isBroken) throw new Error("the service needs a fix");
      ended++;
    },
  },
});

const long = restate.service({
  name: "Long",
  options: { ...FORGET, inactivityTimeout: { seconds: 2 } },
  handlers: {
    /** @param {restate.Context} ctx @param {number} count */
    fan: async (ctx, count) => {
      const calls = Array.from({ length: count }, (_, index) => ctx.serviceClient(bench).echo(index));
      const results = await restate.RestatePromise.all(calls);
      return results.length;
    },

    /** @param {restate.Context} ctx @param {number} count */
    steps: async (ctx, count) => {
      for (let index = 0; index < count; index++) {
        await ctx.run("step", () => index);
      }
      await wait(ctx);
    },
  },
});

const flow = restate.workflow({
  name: "Flow",
  options: { ...FORGET, ...SUSPEND, workflowRetention: 0 },
  handlers: {
    /** @param {restate.WorkflowContext} ctx */
    run: async (ctx) => {
      await ctx.promise("go");
      ended++;
    },

    /** @param {restate.WorkflowSharedContext} ctx */
    go: (ctx) => ctx.promise("go").resolve(true),
  },
});

/** Services that have `count` handlers together. @param {number} count */
function wideServices(count) {
  const names = Array.from({ length: HANDLERS_OF_WIDE_SERVICE }, (_, index) => `h${index}`);
  const handlers = Object.fromEntries(names.map((name) => [name, async () => 1]));
  const length = count / HANDLERS_OF_WIDE_SERVICE;
  return Array.from({ length }, (_, index) => restate.service({ name: `Wide${index}`, options: FORGET, handlers }));
}

/** Serves a deployment. @param {Array<object>} services @param {number} port */
function serve(services, port) {
  // The log of each failure would slow the process down.
  const handler = restate.createEndpointHandler({ services, logger() {} });
  http2.createServer({ maxSessionMemory: 1000 }, handler).listen(port, "127.0.0.1");
}

// The requests of the case by their paths. Each gets the JSON of the body.
const controls = {
  "/progress": () => ({ ended, awakeables: awakeables.size }),
  "/take-awakeables": () => {
    const ids = [...awakeables];
    awakeables.clear();
    return ids;
  },
  "/set-broken": (value) => {
    isBroken = value;
  },
  "/serve-wide": ({ handlers, port }) => serve(wideServices(handlers), port),
};

/** @param {http.IncomingMessage} request @param {http.ServerResponse} response */
async function control(request, response) {
  const body = Buffer.concat(await request.toArray());
  const result = controls[request.url](JSON.parse(body.toString()));
  response.end(JSON.stringify(result ?? null));
}

const port = Number(process.env.PORT);
serve([bench, order, entries("Eager", false), entries("Lazy", true), approval, bulk, waiter, stuck, flaky, long, flow], port);
http.createServer({ keepAliveTimeout: 0 }, control).listen(port + 1, "127.0.0.1");
