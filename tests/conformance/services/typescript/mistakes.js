// Handlers with the mistakes that `abide dev` and `abide test` find. Listens on `PORT`.
import * as http2 from "node:http2";
import { setTimeout } from "node:timers/promises";

import * as restate from "@restatedev/restate-sdk";

/** The idempotency keys of the charges of each customer. @type {Map<string, Set<string>>} */
const charges = new Map();

/** Charges once for each key, and returns the number of charges. @type {(customer: string, key: string) => number} */
function charge(customer, key) {
  const keys = (charges.get(customer) ?? new Set()).add(key);
  charges.set(customer, keys);
  return keys.size;
}

const shop = restate.service({
  name: "Shop",
  handlers: {
    unstable: async (ctx) => await ctx.run(`draw ${Math.random()}`, () => 1),
    charge: async (ctx, customer) => await ctx.run("charge", () => charge(customer, `${Math.random()}`)),
    chargeOnce: async (ctx, customer) => {
      const key = ctx.rand.uuidv4();
      return await ctx.run("charge", () => charge(customer, key));
    },
    forgetful: async (ctx) => {
      await ctx.run("pack", () => 1);
      void ctx.run("send the receipt", () => 1);
    },
    parallel: async (ctx) => await Promise.all(["a", "b", "c"].map((name) => ctx.run(name, () => setTimeout(20 * name.charCodeAt(0) - 1900)))),
    approve: async (ctx) => {
      console.log("asking for an approval");
      return await ctx.awakeable().promise.orTimeout({ days: 2 });
    },
    coolOff: async (ctx) => await restate.RestatePromise.all([ctx.awakeable().promise, ctx.sleep({ days: 2 })]),
    month: async (ctx) => ctx.request().headers.get("x-abide-scheduled-at"),
    nap: async (ctx) => {
      await ctx.sleep({ days: 30 });
      return "awake";
    },
    broken: async () => {
      throw new Error("out of stock");
    },
  },
});

const account = restate.object({
  name: "Acct",
  handlers: {
    get: async () => 0,
    total: async (ctx) => await ctx.objectClient(account, ctx.key).get(),
  },
});

const handle = restate.createEndpointHandler({ services: [shop, account] });
const isMounted = (request) => request.url.startsWith(`${process.env.MOUNT_PATH ?? ""}/`);
http2
  .createServer((request, response) => (isMounted(request) ? handle(request, response) : response.writeHead(404).end()))
  .listen(Number(process.env.PORT), "127.0.0.1");
