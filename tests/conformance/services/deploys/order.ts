import { existsSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import * as restate from "@restatedev/restate-sdk";
import { version } from "./version.ts";

async function effect(name: string, step: string): Promise<boolean> {
  console.log(`effect ${name} ${step}`);
  await setTimeout(1000);
  return existsSync("done");
}

export const order = restate.service({
  name: "Order",
  metadata: { "abide.version": String(process.env.VERSION) },
  handlers: {
    place: async (ctx: restate.Context, name: string): Promise<number> => {
      if (version(ctx) >= 2) await ctx.run("check fraud", () => effect(name, "fraud"));
      let parcel = 0;
      while (!(await ctx.run("pack", () => effect(name, String(parcel))))) parcel += 1;
      return version(ctx);
    },
  },
});
