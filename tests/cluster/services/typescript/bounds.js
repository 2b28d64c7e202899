// The services of `tests/it/bounds.rs`, with large values and long journals. Handlers return digests of what they receive.
//
// Prints `listening on 127.0.0.1:PORT`.
import { createCipheriv, createHash } from "node:crypto";
import * as http2 from "node:http2";

import * as restate from "@restatedev/restate-sdk";

const { binary } = restate.serde;

/** The same bytes for the same size and seed. They cannot be compressed. */
const value = (size, seed = 0) =>
  createCipheriv("aes-128-ctr", Buffer.alloc(16, seed), Buffer.alloc(16)).update(Buffer.alloc(size));
const digest = (bytes) => createHash("sha256").update(bytes).digest("hex");
const takesBytes = (handler) => restate.handlers.handler({ input: binary }, handler);
const bytesOf = (ctx, id) => ctx.attach(restate.InvocationIdParser.fromString(id), binary);

const waiting = [];
/** Resolves when `count` handlers have arrived, and from then on at once. */
const meet = (count) =>
  new Promise((resolve) => {
    if (count === 0) return resolve();
    if (waiting.push(resolve) >= count) waiting.forEach((release) => release());
  });

const values = restate.service({
  name: "Values",
  handlers: {
    digest: async (ctx, size) => digest(value(size)),
    make: restate.handlers.handler({ output: binary }, async (ctx, size) => value(size)),
    fail: async (ctx, size) => {
      throw new restate.TerminalError("x".repeat(size), { errorCode: 422 });
    },
    take: takesBytes(async (ctx, bytes) => [digest(bytes), ctx.request().headers.get("authorization")]),
    // Suspends after its steps, so that its journal is sent again.
    steps: async (ctx, { size, count }) => {
      const digests = [];
      for (let step = 0; step < count; step++) {
        digests.push(digest(await ctx.run(`${step}`, () => value(size, step), { serde: binary })));
      }
      await ctx.signal("continue");
      return digests[0];
    },
    pass: async (ctx, { size, together }) => {
      await meet(together);
      const headers = { authorization: "secret" };
      const call = { service: "Values", method: "take", parameter: value(size), headers, outputSerde: restate.serde.json };
      const taken = await ctx.genericCall(call);
      await ctx.sleep(1500);
      return taken;
    },
    long: async (ctx, entries) => {
      for (let step = 0; step < entries / 2; step += 100) {
        await restate.RestatePromise.all(Array.from({ length: 100 }, () => ctx.run(() => "x".repeat(1000))));
      }
      await ctx.objectClient({ name: "Reader" }, "last").wait();
    },
  },
  options: { inactivityTimeout: 500 },
});

const reader = restate.object({
  name: "Reader",
  handlers: {
    attach: async (ctx, id) => bytesOf(ctx, id).map((bytes, error) => (error ? error.message.length : digest(bytes))),
    set: async (ctx, size) => ctx.set("value", value(size), binary),
    get: async (ctx, times) => {
      let last;
      for (let time = 0; time < times; time++) last = digest(await ctx.get("value", binary));
      await ctx.sleep(1500);
      return last;
    },
    wait: async (ctx) => ctx.signal("never"),
  },
  options: { enableLazyState: true, inactivityTimeout: 500 },
});

const eager = restate.object({
  name: "Eager",
  handlers: {
    set: async (ctx, size) => ctx.set("value", value(size), binary),
    get: async (ctx) => digest(await ctx.get("value", binary)),
  },
});

const report = restate.workflow({
  name: "Report",
  handlers: {
    run: async (ctx, size) => ctx.promise("done", binary).resolve(value(size)),
    read: async (ctx) => digest(await ctx.promise("done", binary)),
  },
});

const control = restate.service({
  name: "Control",
  handlers: {
    signal: async (ctx, id) => ctx.invocation(restate.InvocationIdParser.fromString(id)).signal("continue").resolve(1),
  },
});

const server = http2.createServer(
  { maxSessionMemory: 4096 },
  restate.createEndpointHandler({ services: [values, reader, eager, report, control] }),
);
server.listen(0, "127.0.0.1", () => console.log(`listening on 127.0.0.1:${server.address().port}`));
