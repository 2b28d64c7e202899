// The services of `tests/it/storage.rs`. `Chat` and `LazyChat` keep their history in one value.
//
// Prints `listening on 127.0.0.1:PORT`.
import * as http2 from "node:http2";

import * as restate from "@restatedev/restate-sdk";

const chat = (name, options) =>
  restate.object({
    name,
    options,
    handlers: {
      insert: async (ctx, { at, text }) => {
        const history = ((await ctx.get("history")) ?? []).toSpliced(at, 0, text);
        ctx.set("history", history);
        return history.length;
      },
      read: restate.handlers.object.shared((ctx) => ctx.get("history")),
    },
  });

const brief = restate.object({
  name: "Brief",
  options: { journalRetention: 1000, idempotencyRetention: 1000 },
  handlers: { echo: async (ctx, text) => text },
});

// For `tests/compatibility/tests/it/retentions.rs`. `run` returns the state that it has found.
const ticket = restate.workflow({
  name: "Ticket",
  options: { workflowRetention: 60_000, journalRetention: 60_000, idempotencyRetention: 60_000 },
  handlers: {
    run: async (ctx, text) => {
      const found = [await ctx.get("text"), (await ctx.promise("stamp").peek()) ?? null];
      ctx.set("text", text);
      await ctx.promise("issued").resolve(true);
      return found;
    },
    read: (ctx) => ctx.get("text"),
    stamp: (ctx) => ctx.promise("stamp").resolve(true),
  },
});

const services = [chat("Chat", {}), chat("LazyChat", { enableLazyState: true }), brief, ticket];
const server = http2.createServer(restate.createEndpointHandler({ services }));
server.listen(0, "127.0.0.1", () => console.log(`listening on 127.0.0.1:${server.address().port}`));
