// The services of `tests/it/long_life/capacity.rs`. The argument is a file: steps that hold wait until it exists.
//
// SERVICES adds this many services of ten handlers with JSON schemas. RUNNERS opens this many tunnels with TOKEN.
// Prints `listening on 127.0.0.1:PORT`, and `holding` whenever a step begins to wait.
import { existsSync } from "node:fs";
import * as http2 from "node:http2";

import * as restate from "@restatedev/restate-sdk";

/** @type {(length: number) => number[]} */
const range = (length) => Array.from({ length }, (_, index) => index);

const released = new Promise((resolve) => setInterval(() => existsSync(process.argv[2]) && resolve(true), 50));

/** @param {restate.Context} ctx */
const hold = (ctx) =>
  ctx.run("hold", () => {
    console.log("holding");
    return released;
  });

/** @type {(ctx: restate.Context, input: unknown) => Promise<unknown>} */
const echo = async (ctx, input) => input;

/** @param {string} prefix Makes the schema differ from all others. */
const withSchema = (prefix) => {
  const required = range(8).map((field) => `${prefix}Field${field}`);
  const properties = Object.fromEntries(required.map((field) => [field, { type: "string", minLength: 1 }]));
  return restate.serde.json.schema({ type: "object", properties, required });
};

/** @param {number} service */
const numbered = (service) => {
  const handlers = range(10).map((handler) => {
    const options = { input: withSchema(`i${service}x${handler}`), output: withSchema(`o${service}x${handler}`) };
    return [`handle${handler}`, restate.createServiceHandler(options, echo)];
  });
  return restate.service({ name: `Service${service}`, handlers: Object.fromEntries(handlers) });
};

const store = restate.object({
  name: "Store",
  handlers: {
    fill: async (ctx, entries) => {
      range(entries).forEach((entry) => ctx.set(`entry${entry}`, "x".repeat(100)));
      return hold(ctx);
    },
    count: async (ctx) => (await ctx.stateKeys()).length,
    get: async (ctx, entry) => ctx.get(`entry${entry}`),
  },
});

const work = restate.service({ name: "Work", handlers: { echo, hold } });
const services = [work, store, ...range(Number(process.env.SERVICES ?? 0)).map(numbered)];

const server = http2.createServer({ maxSessionMemory: 4096 }, restate.createEndpointHandler({ services }));
server.listen(0, "127.0.0.1", () => console.log(`listening on 127.0.0.1:${server.address().port}`));

for (let runner = 0; runner < Number(process.env.RUNNERS ?? 0); runner++) {
  const { connectTunnel } = await import("@restatedev/restate-sdk-tunnel");
  const token = JSON.parse(process.env.TOKEN);
  await connectTunnel({
    services,
    tunnelName: "work",
    tunnelWorkerId: `runner-${runner}`,
    tunnelServers: token.tunnel_servers,
    environmentId: token.environment_id,
    authToken: token.token,
    signingPublicKey: token.signing_public_key,
  }).ready;
}
