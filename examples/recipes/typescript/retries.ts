import * as restate from "@restatedev/restate-sdk";
import { charge, refund, sendMail } from "./providers.ts";

export const billing = restate.service({
  name: "Billing",
  handlers: {
    collect: async (ctx: restate.Context, card: string): Promise<string> => {
      // An invalid input stays invalid, so a retry cannot help.
      if (!card) throw new restate.TerminalError("the card is missing", { errorCode: 400 });

      // The key is the same in each attempt, so the provider charges once.
      const id = ctx.rand.uuidv4();
      try {
        // After its last attempt, a step with a policy throws a TerminalError.
        await ctx.run("charge", () => charge(id, card), { maxRetryAttempts: 5, initialRetryInterval: 100 });
        return "paid";
      } catch (error) {
        if (!(error instanceof restate.TerminalError) || error instanceof restate.CancelledError) throw error;
        // The bank may have charged the card without answering.
        await ctx.run("refund", () => refund(id));
        await ctx.run("send an invoice", () => sendMail(id, `invoice for ${card}`));
        return "invoiced";
      }
    },
  },
  // This policy applies to all other errors of the service.
  options: {
    retryPolicy: { initialInterval: { seconds: 1 }, maxAttempts: 10, onMaxAttempts: "pause" },
  },
});
