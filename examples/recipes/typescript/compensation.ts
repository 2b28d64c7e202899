import * as restate from "@restatedev/restate-sdk";
import { charge, recall, refund, release, reserve, ship } from "./providers.ts";

type Purchase = { item: string; card: string; address: string };

export const checkout = restate.service({
  name: "Checkout",
  handlers: {
    buy: async (ctx: restate.Context, { item, card, address }: Purchase): Promise<string> => {
      if (!item || !card || !address) throw new restate.TerminalError("a field is missing", { errorCode: 400 });
      const id = ctx.rand.uuidv4();
      const undo: (() => Promise<void>)[] = [];
      try {
        // Add each compensation before its step: a step that fails can still have had its effect.
        undo.push(() => ctx.run("release", () => release(id)));
        await ctx.run("reserve", () => reserve(id, item));

        undo.push(() => ctx.run("refund", () => refund(id)));
        await ctx.run("charge", () => charge(id, card));

        undo.push(() => ctx.run("recall", () => recall(id)));
        await ctx.run("ship", () => ship(id, address));
        return `${item} is on its way`;
      } catch (error) {
        // Abide retries other errors, so they must not undo anything.
        if (error instanceof restate.TerminalError) {
          for (const compensate of undo.reverse()) await compensate();
        }
        throw error;
      }
    },
  },
});
