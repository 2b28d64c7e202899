// The versions of an order workflow for `tests/it/releases.rs`, each under its own path:
//
//   /first          reserves, waits, and charges
//   /incompatible   has another step before these
//   /buggy          fails when it charges
//   /good           like the first, with another result
//
// Prints `listening on 127.0.0.1:PORT`, and `ran STEP KEY` for each step that it executes.
import * as http2 from "node:http2";

import * as restate from "@restatedev/restate-sdk";

function endpoint(version) {
  const step = (ctx, name) => ctx.run(name, () => console.log(`ran ${name} ${ctx.key}`));
  const order = restate.workflow({
    name: "Order",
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

const versions = new Map(["first", "incompatible", "buggy", "good"].map((name) => [name, endpoint(name)]));
const server = http2.createServer((request, response) => {
  const handler = versions.get(request.url.split("/")[1]);
  if (handler) handler(request, response);
  else response.writeHead(404).end();
});
server.listen(0, "127.0.0.1", () => console.log(`listening on 127.0.0.1:${server.address().port}`));
