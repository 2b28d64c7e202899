// The service of `tests/it/runners`. The arguments are how it is served (`http2`, `http1` or `tunnel`) and its version.
//
// Prints `start JOB RUNNING` when a step starts, where RUNNING counts the steps of this process.
import { existsSync } from "node:fs";
import * as http from "node:http";
import * as http2 from "node:http2";
import { setTimeout as sleep } from "node:timers/promises";

import * as restate from "@restatedev/restate-sdk";

const [transport, version] = process.argv.slice(2);
let running = 0;

const handlers = {
  /** Its step waits until the file `until` exists, and then takes `ms`. */
  job: async (ctx, { name, until, ms = 0, sleeps }) => {
    await ctx.run("render", async () => {
      console.log(`start ${name} ${++running}`);
      while (until && !existsSync(until)) await sleep(20);
      await sleep(ms);
      running--;
    });
    if (sleeps) await ctx.sleep(sleeps);
    return `${name} by ${version}`;
  },
  delegate: async (ctx, job) => ctx.serviceClient({ name: "Render" }).job(job),
  echo: async (ctx, text) => ctx.run("copy", () => text),
};
if (version === "incomplete") delete handlers.echo;
const services = [restate.service({ name: "Render", handlers })];

if (transport === "tunnel") {
  const { connectTunnel } = await import("@restatedev/restate-sdk-tunnel");
  const token = JSON.parse(process.env.TOKEN);
  await connectTunnel({
    services,
    tunnelName: `render-${version}`,
    maxConcurrentStreams: Number(process.env.STREAMS ?? 4096),
    tunnelServers: token.tunnel_servers,
    environmentId: token.environment_id,
    authToken: token.token,
    signingPublicKey: token.signing_public_key,
  }).ready;
} else {
  const handle = restate.createEndpointHandler({ services });
  const mounted = (request, response) =>
    request.url.startsWith("/api/restate/") ? handle(request, response) : response.writeHead(404).end();
  const guarded = (request, response) =>
    request.headers["x-api-key"] === process.env.API_KEY ? handle(request, response) : response.writeHead(401).end();
  const server = transport === "http1" ? http.createServer(mounted) : http2.createServer(guarded);
  server.listen(Number(process.env.PORT), "127.0.0.1", () => console.log(`process ${process.pid}`));
  // `abide run` starts this program in a group of its own, which a test does not kill.
  const parent = process.ppid;
  setInterval(() => process.ppid === parent || process.exit(1), 100);
}
