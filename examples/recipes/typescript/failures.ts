import * as restate from "@restatedev/restate-sdk";
import { charge } from "./providers.ts";
import { mailer } from "./rate-limit.ts";

type Renewal = { invoice: string; card: string };

export const renewals = restate.service({
  name: "Renewals",
  handlers: {
    renew: async (ctx: restate.Context, { invoice, card }: Renewal): Promise<void> => {
      if (!invoice || !card) throw new restate.TerminalError("a field is missing", { errorCode: 400 });
      try {
        await ctx.run("charge", () => charge(invoice, card), { maxRetryAttempts: 3 });
      } catch (error) {
        if (error instanceof restate.TerminalError) {
          ctx.serviceSendClient(mailer).mail(`${ctx.request().id} failed: ${error.message}`);
        }
        throw error;
      }
    },
  },
});
