import * as restate from "@restatedev/restate-sdk";
import { render } from "./providers.ts";

export const reports = restate.service({
  name: "Reports",
  handlers: {
    build: (ctx: restate.Context, name: string): Promise<string> => ctx.run("render", () => render(name)),

    plan: async (ctx: restate.Context): Promise<string> => {
      const queue = ctx.serviceSendClient(reports);
      queue.build("final", restate.rpc.sendOpts({ delay: { days: 1 } }));
      const task = queue.build("draft");
      return ctx.attach<string>(await task.invocationId);
    },
  },
});
