import * as restate from "@restatedev/restate-sdk";
import { render } from "./providers.ts";

export const preview = restate.object({
  name: "Preview",
  handlers: {
    refresh: (ctx: restate.ObjectContext): Promise<string> => ctx.run("render", () => render(ctx.key)),

    changed: async (ctx: restate.ObjectContext): Promise<void> => {
      const previous = await ctx.get<restate.InvocationId>("task");
      if (previous) ctx.cancel(previous);
      const task = ctx.objectSendClient(preview, ctx.key).refresh(restate.rpc.sendOpts({ delay: { seconds: 3 } }));
      ctx.set("task", await task.invocationId);
    },
  },
});
