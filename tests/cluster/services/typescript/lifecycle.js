// The services for `tests/it/lifecycle.rs`: handlers that fail a given number of times, and an object with a slow handler.
//
// Listens on a free port and prints `listening on 127.0.0.1:PORT`.
import * as http2 from "node:http2";

import * as restate from "@restatedev/restate-sdk";

// The number of attempts for each name. Not in a journal, so that it counts retries.
const attempts = new Map();

function attemptOf(name, times) {
  const attempt = (attempts.get(name) ?? 0) + 1;
  attempts.set(name, attempt);
  if (attempt <= times) throw new Error(`attempt ${attempt} fails on purpose`);
  return attempt;
}

const basics = restate.service({
  name: "TsBasics",
  handlers: {
    echo: async (ctx, text) => text,

    failThenSucceed: async (ctx, { name, times }) => attemptOf(name, times),

    // Returns the process that ran the step, which the journal stores, and the successful attempt.
    stepThenFail: async (ctx, { name, times }) => {
      const process_id = await ctx.run("step", () => process.pid);
      return { process_id, attempt: attemptOf(name, times) };
    },

    // Returns the length of all results.
    largeSteps: async (ctx, { count, size }) => {
      let length = 0;
      for (let step = 0; step < count; step++) {
        length += (await ctx.run("step", () => "x".repeat(size))).length;
      }
      return length;
    },
  },
});

const store = restate.object({
  name: "TsStore",
  handlers: {
    add: async (ctx, amount) => {
      const count = ((await ctx.get("count")) ?? 0) + amount;
      ctx.set("count", count);
      return count;
    },

    fill: async (ctx, size) => {
      ctx.set("text", "x".repeat(size));
      return size;
    },

    size: async (ctx) => ((await ctx.get("text")) ?? "").length,

    slowAdd: async (ctx, { amount, ms }) => {
      const count = (await ctx.get("count")) ?? 0;
      await ctx.sleep(ms);
      ctx.set("count", count + amount);
      return count + amount;
    },
  },
});

const server = http2.createServer(restate.createEndpointHandler({ services: [basics, store] }));
server.listen(Number(process.env.PORT ?? 0), "127.0.0.1", () => {
  console.log(`listening on 127.0.0.1:${server.address().port}`);
});
