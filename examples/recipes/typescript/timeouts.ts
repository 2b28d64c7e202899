import * as restate from "@restatedev/restate-sdk";
import { render } from "./providers.ts";
import { reports } from "./tasks.ts";

export const timeouts = restate.service({
  name: "Timeouts",
  handlers: {
    // `fetch` accepts such a signal too.
    step: (ctx: restate.Context, name: string): Promise<string> =>
      ctx.run("render", () => render(name, AbortSignal.timeout(2000)), { maxRetryAttempts: 2 }),

    deadline: async (ctx: restate.Context, name: string): Promise<string> => {
      const task = ctx.serviceClient(reports).build(name);
      try {
        return await task.orTimeout({ seconds: 5 });
      } catch (error) {
        if (error instanceof restate.TimeoutError) ctx.cancel(await task.invocationId);
        throw error;
      }
    },
  },
});
