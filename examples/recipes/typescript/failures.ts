import * as restate from "@restatedev/restate-sdk";
import { charge } from "./providers.ts";
import { mailer } from "./rate-limit.ts";

export const renewals = restate.service({
  name: "Renewals",
  handlers: {
    renew: async (ctx: restate.Context, card: string): Promise<void> => {
      const id = ctx.rand.uuidv4();
      try {
        await ctx.run("charge", () => charge(id, card), { maxRetryAttempts: 3 });
      } catch (error) {
        if (error instanceof restate.TerminalError) {
          ctx.serviceSendClient(mailer).mail(`${ctx.request().id} failed: ${error.message}`);
        }
        throw error;
      }
    },
  },
});
