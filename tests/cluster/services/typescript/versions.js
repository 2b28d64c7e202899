// The services of `src/versions.rs`. `Order` declares the code version that a test has chosen, `Mail` declares 7, and
// `Stock` none. They are served under any path, and also as a function behind a stand-in for the API of AWS Lambda.
//
// Prints `lambda at URL`, `listening on 127.0.0.1:PORT`, and `NAME began under VERSION` when the first step of an order runs.
import * as http from "node:http";
import * as http2 from "node:http2";
import { once } from "node:events";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

import * as restate from "@restatedev/restate-sdk";
import * as lambda from "@restatedev/restate-sdk/lambda";

/**
 * @typedef {object} Order
 * @property {string} [name]
 * @property {"hesitates" | "pauses" | "fails"} [obstacle] What happens to the order until `Control/clear` is called.
 */

let isClear = false;

/** @param {restate.Context} ctx */
async function version(ctx) {
  const headers = [...ctx.request().headers].filter(([name]) => name.toLowerCase() === "x-abide-version");
  return headers.map(([, value]) => value).join() || "none";
}

/**
 * Returns its version and those of its callees. A replay under another version differs in the name of the first step,
 * and in the headers of the calls.
 * @param {restate.Context} ctx
 * @param {Order} order
 */
async function place(ctx, order) {
  const seen = await version(ctx);
  console.log(`${order.name} arrived`);
  while (order.obstacle === "hesitates" && !isClear) await sleep(20);
  await ctx.run(`begin under ${seen}`, () => console.log(`${order.name} began under ${seen}`));

  const headers = Object.fromEntries(ctx.request().headers);
  const options = restate.rpc.opts({ headers });
  const callees = [];
  for (const name of ["Stock", "Mail"]) {
    callees.push(await ctx.serviceClient({ name }).version(order, options));
  }
  await ctx.run("charge", () => {
    if (order.obstacle === "pauses" && !isClear) throw new Error("the bank is closed");
    if (order.obstacle === "fails" && !isClear) throw new restate.TerminalError("the bank is closed");
  });
  return [seen, ...callees];
}

const control = restate.service({
  name: "Control",
  handlers: {
    declare: async (_ctx, /** @type {number} */ declared) => {
      endpoint = build({ "abide.version": String(declared) });
    },
    clear: async () => {
      isClear = true;
    },
  },
});

/** @param {Record<string, string>} metadata */
function build(metadata) {
  const retryPolicy = { initialInterval: 20, maxAttempts: 3, onMaxAttempts: "pause" };
  const services = [
    restate.service({ name: "Order", metadata, options: { retryPolicy }, handlers: { place } }),
    restate.workflow({ name: "Trip", metadata, handlers: { run: place } }),
    restate.service({ name: "Mail", metadata: { "abide.version": "7" }, handlers: { version } }),
    restate.service({ name: "Stock", handlers: { version } }),
    control,
  ];
  return { serve: restate.createEndpointHandler({ services }), invoke: lambda.createEndpointHandler({ services }) };
}

let endpoint = build({});

const aws = http.createServer(async (request, response) => {
  const result = await endpoint.invoke(await json(request), {});
  response.end(JSON.stringify(result));
});
await once(aws.listen(0, "127.0.0.1"), "listening");
console.log(`lambda at http://127.0.0.1:${aws.address().port}`);

const server = http2.createServer((request, response) => endpoint.serve(request, response));
await once(server.listen(Number(process.argv[2] ?? 0), "127.0.0.1"), "listening");
console.log(`listening on 127.0.0.1:${server.address().port}`);

// `abide run` starts this program in a group of its own, which a test does not kill.
const parent = process.ppid;
setInterval(() => process.ppid === parent || process.exit(1), 100);
