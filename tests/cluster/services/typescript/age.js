// The services of `tests/it/age.rs`. Each call uses a new key or name, and leaves nothing that outlasts its retention.
//
// Prints `listening on 127.0.0.1:PORT`.
import { randomBytes } from "node:crypto";
import * as http2 from "node:http2";

import * as restate from "@restatedev/restate-sdk";

const { binary } = restate.serde;
const random = (ctx, size) => ctx.run("random", () => randomBytes(size), { serde: binary });

const shop = restate.service({
  name: "Shop",
  handlers: {
    ping: async () => "pong",
    find: async (ctx, name) => {
      throw new restate.TerminalError(`no user ${name}`, { errorCode: 404 });
    },
    fetch: async (ctx, name) => {
      await random(ctx, 100_000);
      await ctx.objectClient({ name: "Cart" }, name).fill();
      await ctx.workflowClient({ name: "Order" }, name).run();
    },
    flaky: async (ctx, name) => {
      const fail = () => {
        throw new Error(`${name} is down`);
      };
      await ctx.run("try", fail, { maxRetryAttempts: 2, initialRetryInterval: 20 }).map(() => null);
    },
  },
});

const cart = restate.object({
  name: "Cart",
  handlers: {
    fill: async (ctx) => {
      ctx.set("items", await random(ctx, 20_000), binary);
      await ctx.sleep(50);
      ctx.clearAll();
    },
  },
});

const order = restate.workflow({
  name: "Order",
  options: { workflowRetention: 60_000 },
  handlers: {
    run: async (ctx) => {
      ctx.set("status", "paid");
      await ctx.promise("receipt", binary).resolve(await random(ctx, 5000));
    },
  },
});

const server = http2.createServer(restate.createEndpointHandler({ services: [shop, cart, order] }));
server.listen(0, "127.0.0.1", () => console.log(`listening on 127.0.0.1:${server.address().port}`));
