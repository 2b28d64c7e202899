// The services of `tests/it/tenants`, as two deployments: `/shared` and `/other`. The test decides when held attempts end.
//
// Prints `control PORT`, and then `listening on 127.0.0.1:PORT`.
import * as http from "node:http";
import * as http2 from "node:http2";
import { setTimeout as sleep } from "node:timers/promises";

import * as restate from "@restatedev/restate-sdk";

const { json } = restate.serde;
const HOUR = 3_600_000;
const options = { inactivityTimeout: HOUR, abortTimeout: HOUR };

/** Who has started, in that order. Retries are left out. */
const starts = [];
const started = new Set();
/** The functions that end the held attempts, the oldest first. */
const held = [];

/** Notes its start, and then ends at once, takes `ms`, is held, or fails. */
const work = async (ctx, { who = "any", does, ms, sleeps }) => {
  if (sleeps) await ctx.sleep(sleeps);
  await ctx.run("work", async () => {
    if (!started.has(ctx.request().id)) starts.push(who);
    started.add(ctx.request().id);
    if (does === "fail") throw new Error("the database is down");
    if (does === "hold") await new Promise((release) => held.push(release));
    if (ms) await sleep(ms);
  });
  return who;
};
const shared = restate.handlers.object.shared;
const send = (ctx, service, method, parameter, more) =>
  ctx.genericSend({ service, method, parameter, inputSerde: json, ...more });

const job = restate.service({ name: "Job", options, handlers: { h0: work, h1: work, h2: work, h3: work, h4: work } });
const page = restate.object({ name: "Page", options, handlers: { read: shared(work), write: work } });

/** Each parent waits for an answer of another invocation of this service. */
const approval = restate.service({
  name: "Approval",
  options,
  handlers: {
    parent: async (ctx, kind) => {
      if (kind === "signal") {
        send(ctx, "Approval", "signal", ctx.request().id);
        return ctx.signal("answer");
      }
      const answer = ctx.awakeable();
      send(ctx, "Approval", "resolve", answer.id);
      return kind === "timeout" ? answer.promise.orTimeout(HOUR) : answer.promise;
    },
    resolve: async (ctx, id) => ctx.resolveAwakeable(id, "done"),
    signal: async (ctx, id) => ctx.invocation(restate.InvocationIdParser.fromString(id)).signal("answer").resolve("done"),
  },
});
const order = restate.workflow({
  name: "Order",
  options,
  handlers: {
    run: async (ctx) => ctx.promise("approved"),
    // Gives up on its promise, and then sleeps.
    nap: async (ctx) => {
      await restate.RestatePromise.race([ctx.promise("never").get(), ctx.sleep(1)]);
      await ctx.run(() => void starts.push("asleep"));
      await ctx.sleep(1000);
      await ctx.run(() => void starts.push("awake"));
    },
    approve: async (ctx) => ctx.promise("approved").resolve("done"),
  },
});

const calm = restate.service({ name: "Calm", options, handlers: { work } });
const alarm = restate.object({
  name: "Alarm",
  options,
  handlers: {
    // Sets the timers of a flood, and a later one in the same partition. Returns when they are due.
    set: async (ctx, { count, lead }) => {
      const [at, key] = [(await ctx.date.now()) + lead, ctx.key];
      for (let sent = 0; sent < count; sent++) {
        send(ctx, "Page", "read", { who: `${key} noisy` }, { key, delay: Math.max(at - Date.now(), 1) });
      }
      send(ctx, "Alarm", "ring", { who: `${key} quiet` }, { key, delay: Math.max(at - Date.now(), 1) + 10 });
      return at;
    },
    ring: shared(work),
  },
});

// Answers with the starts. `/release` first ends the oldest held attempt.
const control = http.createServer((request, response) => {
  if (request.url === "/release") held.shift()?.();
  response.end(JSON.stringify(starts));
});
const deployments = {
  shared: restate.createEndpointHandler({ services: [job, page, approval, order] }),
  other: restate.createEndpointHandler({ services: [calm, alarm] }),
};
const server = http2.createServer({ maxSessionMemory: 4096 }, (request, response) =>
  deployments[request.url.split("/")[1]](request, response),
);
control.listen(0, "127.0.0.1", () => {
  console.log(`control ${control.address().port}`);
  server.listen(0, "127.0.0.1", () => console.log(`listening on 127.0.0.1:${server.address().port}`));
});
