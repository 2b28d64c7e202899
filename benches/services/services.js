// Services for benches/compare, written with the official TypeScript SDK. `echo`, `steps` and `add` equal those of abide-bench-endpoint.
import { createHash } from "node:crypto";
import { createServer } from "node:http2";
import * as restate from "@restatedev/restate-sdk";

/** @param {restate.Context} ctx @param {number} number */
async function steps(ctx, number) {
  let sum = 0;
  for (const step of [1, 2, 3]) {
    sum += await ctx.run(() => number + step);
  }
  return sum;
}

const bench = restate.service({
  name: "Bench",
  handlers: {
    /** @param {restate.Context} ctx @param {number} number */
    echo: async (ctx, number) => number,

    steps,

    digest: restate.createServiceHandler({ input: restate.serde.binary }, async (ctx, bytes) =>
      createHash("sha256").update(bytes).digest("hex"),
    ),
  },
});

const workflow = restate.workflow({ name: "BenchWorkflow", handlers: { run: steps } });

const counter = restate.object({
  name: "BenchCounter",
  handlers: {
    /** @param {restate.ObjectContext} ctx @param {number} amount */
    add: async (ctx, amount) => {
      const count = ((await ctx.get("count")) ?? 0) + amount;
      ctx.set("count", count);
      return count;
    },
  },
});

const value = restate.object({
  name: "BenchValue",
  handlers: {
    /** @param {restate.ObjectContext} ctx @param {string} text */
    write: async (ctx, text) => {
      ctx.set("value", text);
      return text.length;
    },

    /** @param {restate.ObjectContext} ctx */
    read: (ctx) => ctx.get("value"),
  },
});

const chat = restate.object({
  name: "BenchChat",
  handlers: {
    /**
     * Inserts a message at `index`, and marks the message at `changed` with the number of the turn.
     * @param {restate.ObjectContext} ctx @param {{text: string, index: number, changed: number | null}} turn
     */
    say: async (ctx, { text, index, changed }) => {
      const history = (await ctx.get("history")) ?? [];
      if (changed !== null) history[changed] = `${history.length}${history[changed]}`;
      history.splice(index, 0, text);
      ctx.set("history", history);
      return history.length;
    },

    /** @param {restate.ObjectContext} ctx */
    history: (ctx) => ctx.get("history"),
  },
});

const services = [bench, workflow, counter, value, chat];

/** Connects `count` runners with the options of `connectTunnel`. */
async function connect({ count, ...options }) {
  const { connectTunnel } = await import("@restatedev/restate-sdk-tunnel");
  // One at a time, because a node limits its unfinished handshakes.
  for (let index = 0; index < count; index++) {
    await connectTunnel({ ...options, services, tunnelWorkerId: `runner-${index}`, gracefulShutdown: false }).ready;
  }
}

if (process.env.RUNNERS) {
  await connect(JSON.parse(process.env.RUNNERS));
} else {
  createServer(restate.createEndpointHandler({ services })).listen(Number(process.env.PORT), "127.0.0.1");
}
