// The versions of an order workflow for `tests/it/releases.rs`, each under its own path:
//
//   /first          reserves, waits, and charges
//   /incompatible   has another step before these
//   /buggy          fails when it charges
//   /good           like the first, with another result
//   /second         like the first, with the code version 2
//
// `/old`, `/shipping` and `/new` are versions of a cart. The second adds a handler, and the third also a service. The input
// says how these two misbehave.
//
// A path such as `/first+second` is one URL with changing code: each discovery finds the next version, until the last.
//
// Prints `listening on 127.0.0.1:PORT`, and `ran STEP KEY` for each step that it executes.
import * as http2 from "node:http2";

import * as restate from "@restatedev/restate-sdk";

function endpoint(version) {
  const step = (ctx, name) => ctx.run(name, () => console.log(`ran ${name} ${ctx.key}`));
  const order = restate.workflow({
    name: "Order",
    metadata: version === "second" ? { "abide.version": "2" } : {},
    options: { retryPolicy: { initialInterval: 20, maxAttempts: 3, onMaxAttempts: "pause" }, inactivityTimeout: 100 },
    handlers: {
      run: async (ctx, waitsFor) => {
        if (version === "incompatible") await step(ctx, "validate");
        await step(ctx, "reserve");
        if (waitsFor === "approval") await ctx.promise("approval");
        if (waitsFor === "sleep") await ctx.sleep(3_600_000);
        if (waitsFor === "awakeable") await ctx.awakeable().promise;
        if (version === "buggy") throw new Error("cannot read the amount");
        await step(ctx, "charge");
        return version;
      },
      approve: (ctx) => ctx.promise("approval").resolve(true),
    },
  });
  return restate.createEndpointHandler({ services: [order] });
}

function cart(version) {
  const self = (ctx) => ctx.objectClient({ name: "Cart" }, ctx.key);
  const act = async (ctx, fault) => {
    // The first entry pins the invocation to its version.
    ctx.set("version", version);
    if (fault === "waits") await ctx.awakeable().promise;
    if (version === "old") return version;
    if (fault === "fails") throw new restate.TerminalError("Cancelled", { errorCode: 409 });
    if (fault === "declines") throw new restate.TerminalError("the card was declined");
    if (fault === "deadlocks") await self(ctx).look("");
    if (fault === "audits") ctx.serviceSendClient({ name: "Audit" }).record();
    return fault === "waits" ? ctx.objectClient({ name: "Cart" }, "depot").ship("") : version;
  };
  const handlers = { look: act, pay: act, ...(version !== "old" && { ship: act }) };
  const services = [restate.object({ name: "Cart", options: { inactivityTimeout: 100 }, handlers })];
  const record = () => Promise.reject(new Error("no table"));
  if (version === "new") services.push(restate.service({ name: "Audit", handlers: { record } }));
  return restate.createEndpointHandler({ services });
}

const versions = new Map(["first", "incompatible", "buggy", "good", "second"].map((name) => [name, endpoint(name)]));
for (const name of ["old", "shipping", "new"]) versions.set(name, cart(name));

/** The index of the version that answers at each path. */
const positions = new Map();

/** @param {string} url */
function versionAt(url) {
  const path = url.split("/")[1];
  const names = path.split("+");
  if (url.endsWith("/discover")) {
    const next = (positions.get(path) ?? -1) + 1;
    positions.set(path, Math.min(next, names.length - 1));
  }
  return names[positions.get(path) ?? 0];
}

const server = http2.createServer((request, response) => {
  const handler = versions.get(versionAt(request.url));
  if (handler) handler(request, response);
  else response.writeHead(404).end();
});
server.listen(0, "127.0.0.1", () => console.log(`listening on 127.0.0.1:${server.address().port}`));
