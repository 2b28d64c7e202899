import * as restate from "@restatedev/restate-sdk";
import { ship } from "./providers.ts";

const AT_ONCE = 10;

export const parcel = restate.service({
  name: "Parcel",
  handlers: {
    deliver: async (ctx: restate.Context, address: string): Promise<void> => {
      const id = ctx.rand.uuidv4();
      await ctx.run("ship", () => ship(id, address));
    },
  },
});

export const campaign = restate.service({
  name: "Campaign",
  handlers: {
    // Returns the addresses that have failed.
    launch: async (ctx: restate.Context, addresses: string[]): Promise<string[]> => {
      const failed: string[] = [];
      for (let start = 0; start < addresses.length; start += AT_ONCE) {
        const batch = addresses.slice(start, start + AT_ONCE);
        // A call starts when it is made, not when it is awaited.
        const calls = batch.map((address) => ctx.serviceClient(parcel).deliver(address));
        const results = await restate.RestatePromise.allSettled(calls);
        failed.push(...batch.filter((_, index) => results[index].status === "rejected"));
      }
      return failed;
    },
  },
});
