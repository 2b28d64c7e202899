import * as restate from "@restatedev/restate-sdk";
import { requestSignature } from "./providers.ts";

export const contracts = restate.service({
  name: "Contracts",
  handlers: {
    sign: async (ctx: restate.Context, contract: string): Promise<string> => {
      const signature = ctx.awakeable<string>();
      // The provider posts its answer to /restate/awakeables/ID/resolve.
      await ctx.run("request a signature", () => requestSignature(signature.id, contract));
      return `${contract} was signed by ${await signature.promise}`;
    },
  },
});
