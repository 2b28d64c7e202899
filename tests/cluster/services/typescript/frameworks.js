// The service of `tests/it/runners/graceful.rs`, which stops gracefully after SIGTERM. The arguments are its server,
// which is `http2`, `express`, `hono` or `buffering`, and its version. It prints the same lines as `render.js`.
import { existsSync } from "node:fs";
import * as http2 from "node:http2";
import { setTimeout as sleep } from "node:timers/promises";

import * as restate from "@restatedev/restate-sdk";

const [framework, version] = process.argv.slice(2);
const port = Number(process.env.PORT);

/** @type {Set<string>} */
const started = new Set();

/**
 * A step that waits until the step `after` has started and the file `until` exists. It then takes `ms`, and returns the
 * version of its process.
 * @param {restate.Context} ctx
 * @param {string} name
 * @param {{ after?: string, until?: string, ms?: number }} duration
 */
const step = (ctx, name, { after, until, ms = 0 } = {}) =>
  ctx.run(name, async () => {
    console.log(`start ${name} 0`);
    started.add(name);
    while (after && !started.has(after)) await sleep(1);
    while (until && !existsSync(until)) await sleep(20);
    await sleep(ms);
    console.log(`end ${name}`);
    return version;
  });

/** @typedef {{ name: string, kind: string, until?: string, last?: string, timeout?: number }} Job */
/** @type {Record<string, (ctx: restate.Context, job: Job) => Promise<void>>} */
const kinds = {
  async agent(ctx, { name }) {
    for (let index = 0; index < 100; index++) await step(ctx, `${name}-${index}`);
  },
  /** Runs three steps again and again, until the version `last` runs them. It awaits the slow one only at the end. */
  async rounds(ctx, { name, until, last }) {
    for (let round = 0; ; round++) {
      const slow = step(ctx, `${name}-${round}-slow`, { until, ms: 700 });
      // The SDK starts the steps of a race one by one, in any order, and starts no further one when the race is decided.
      const quick = step(ctx, `${name}-${round}-quick`, { after: `${name}-${round}-slow` });
      await restate.RestatePromise.race([slow, quick]);
      await step(ctx, `${name}-${round}-save`, { until, ms: 200 });
      if ((await slow) === last) return;
    }
  },
  /** The second step is in the journal, but runs only after the first. */
  async lazy(ctx, { name, until }) {
    const steps = [step(ctx, `${name}-first`, { until }), step(ctx, `${name}-second`)];
    for (const next of steps) await next;
  },
  /** The second step outlasts the first by far. */
  async stuck(ctx, { name, until, timeout = 3_600_000 }) {
    const steps = [step(ctx, `${name}-first`, { until }), step(ctx, `${name}-second`, { ms: 3_600_000 })];
    await restate.RestatePromise.all(steps).orTimeout(timeout);
  },
  async saga(ctx, { until, timeout = 3_600_000 }) {
    await step(ctx, "reserve").orTimeout(timeout);
    try {
      await step(ctx, "charge", { until, ms: 700 });
    } catch (error) {
      if (error instanceof restate.TerminalError) await step(ctx, "refund");
      throw error;
    }
  },
};

/** @type {(ctx: restate.Context, input: Job) => Promise<string>} */
const job = async (ctx, input) => {
  console.log(`attempt at ${process.pid}`);
  await kinds[input.kind](ctx, input);
  return `${input.name} by ${version}`;
};
// No test may depend on the inactivity timeout.
const options = { inactivityTimeout: { hours: 1 } };
const endpoint = { services: [restate.service({ name: "Render", handlers: { job }, options })], bidirectional: true };

/** @type {Set<http2.ServerHttp2Session>} */
const sessions = new Set();

/** @returns {Promise<import("node:net").Server>} */
async function listen() {
  if (framework === "http2") {
    const server = http2.createServer(restate.createEndpointHandler(endpoint));
    server.on("session", (session) => {
      sessions.add(session);
      session.on("close", () => sessions.delete(session));
    });
    return server.listen(port, "127.0.0.1");
  }
  if (framework === "express") {
    const { default: express } = await import("express");
    const handle = restate.createEndpointHandler(endpoint);
    const app = express();
    app.use((request, response) => handle(request, response));
    return app.listen(port, "127.0.0.1");
  }
  const { Hono } = await import("hono");
  const { bodyLimit } = await import("hono/body-limit");
  const { serve } = await import("@hono/node-server");
  const { createEndpointHandler } = await import("@restatedev/restate-sdk/fetch");
  const handle = createEndpointHandler(endpoint);
  const app = new Hono();
  if (framework === "buffering") app.use(bodyLimit({ maxSize: 1_000_000 }));
  app.all("/*", (context) => handle(context.req.raw));
  return serve({ fetch: app.fetch, hostname: "127.0.0.1", port });
}

const server = await listen();
process.once("SIGTERM", () => {
  server.close(() => process.exit());
  for (const session of sessions) session.close();
  console.log("stopping");
});
// `abide run` starts this program in a group of its own, which a test does not kill.
const parent = process.ppid;
setInterval(() => process.ppid === parent || process.exit(1), 100);
