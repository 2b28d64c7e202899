// The service of `tests/it/runners`. The arguments are how it is served and its version. It is served over `http2`,
// `http1`, `duplex` (HTTP/1.1 with streams) or a `tunnel`, or by three `workers`.
//
// Prints `start JOB RUNNING` when a step starts, where RUNNING counts the steps of this process.
import cluster from "node:cluster";
import { existsSync } from "node:fs";
import * as http from "node:http";
import * as http2 from "node:http2";
import { setTimeout as sleep } from "node:timers/promises";

import * as restate from "@restatedev/restate-sdk";

const [transport, version] = process.argv.slice(2);
let running = 0;

/** A step that waits until the file `until` exists, takes `ms`, blocks the process for `blocks`, and returns `bytes`. */
const render = (ctx, { name, until, ms = 0, blocks = 0, bytes = 0 }) =>
  ctx.run("render", async () => {
    console.log(`start ${name} ${++running}`);
    while (until && !existsSync(until)) await sleep(20);
    await sleep(ms);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, blocks);
    running--;
    return "x".repeat(bytes);
  });

const handlers = {
  /** It is silent until the file `begins` exists. Its `twin` is a parallel step, and `further` steps follow. */
  job: async (ctx, { name, begins, sleeps, twin, further = 0, timeout, ...options }) => {
    while (begins && !existsSync(begins)) await sleep(20);
    const names = twin ? [name, `${name}-twin`] : [name];
    const first = restate.RestatePromise.all(names.map((name) => render(ctx, { ...options, name })));
    const [result] = await (timeout ? first.orTimeout(timeout) : first);
    if (result.length !== (options.bytes ?? 0)) throw new restate.TerminalError("the step has another result");
    for (let step = 0; step < further; step++) await render(ctx, { name: `${name}-${step}` });
    if (sleeps) await ctx.sleep(sleeps);
    return `${name} by ${version}`;
  },
  delegate: async (ctx, job) => ctx.serviceClient({ name: "Render" }).job(job),
  echo: async (ctx, text) => ctx.run("copy", () => text),
};
if (version === "agent") handlers.agent = restate.createServiceHandler({ metadata: { "abide.replay": "false" } }, handlers.delegate);
if (version === "incomplete") delete handlers.echo;
const metadata = version === "versioned" ? { "abide.version": "2" } : {};
const services = [restate.service({ name: "Render", metadata, handlers })];

if (transport === "tunnel") {
  const { connectTunnel } = await import("@restatedev/restate-sdk-tunnel");
  const token = JSON.parse(process.env.TOKEN);
  await connectTunnel({
    services,
    tunnelName: `render-${version}`,
    maxConcurrentStreams: Number(process.env.STREAMS ?? 4096),
    tunnelServers: token.tunnel_servers,
    environmentId: token.environment_id,
    pingIntervalMs: token.ping_interval_ms,
    authToken: token.token,
    signingPublicKey: token.signing_public_key,
  }).ready;
} else if (transport === "workers" && cluster.isPrimary) {
  for (let worker = 0; worker < 3; worker++) cluster.fork();
} else {
  const handle = restate.createEndpointHandler({ services, ...(transport === "duplex" && { bidirectional: true }) });
  const mounted = (request, response) =>
    request.url.startsWith("/api/restate/") ? handle(request, response) : response.writeHead(404).end();
  const guarded = (request, response) =>
    request.headers["x-api-key"] === process.env.API_KEY ? handle(request, response) : response.writeHead(401).end();
  const server = ["http1", "duplex"].includes(transport) ? http.createServer(mounted) : http2.createServer(guarded);
  server.on("request", ({ url }) => url.includes("/invoke/") && console.log(`attempt at ${process.pid}`));
  const address = process.env.RENDER_ADDRESS ?? "127.0.0.1";
  // A test opens 1,200 connections at once. On a busy machine, Linux resets some that exceed the default backlog of 511.
  server.listen({ port: Number(process.env.PORT), host: address, backlog: 2048 }, () => console.log(`process ${process.pid}`));
  // `abide run` starts this program in a group of its own, which a test does not kill.
  const parent = process.ppid;
  setInterval(() => process.ppid === parent || process.exit(1), 100);
}
