import * as restate from "@restatedev/restate-sdk";
import { sendMail } from "./providers.ts";

export const mailer = restate.service({
  name: "Mailer",
  handlers: {
    mail: async (ctx: restate.Context, text: string): Promise<void> => {
      const id = ctx.rand.uuidv4();
      await ctx.run("mail", () => sendMail(id, text));
    },
  },
});
