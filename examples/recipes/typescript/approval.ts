import * as restate from "@restatedev/restate-sdk";
import { sendMail, ship } from "./providers.ts";

type Decision = "approved" | "rejected" | "expired";

export const order = restate.workflow({
  name: "Order",
  handlers: {
    run: async (ctx: restate.WorkflowContext, address: string): Promise<Decision> => {
      const id = ctx.rand.uuidv4();
      await ctx.run("ask for approval", () => sendMail(id, `please approve ${ctx.key}`));

      const promise = ctx.promise<Decision>("decision");
      const answer = await restate.RestatePromise.race([promise.get(), ctx.sleep({ days: 3 })]);
      if (answer === undefined) {
        try {
          await promise.resolve("expired");
        } catch (error) {
          // An answer that has just arrived wins. Any other error, such as a cancellation, ends the workflow.
          if (!(error instanceof restate.TerminalError) || !(await promise.peek())) throw error;
        }
      }

      const decision = await promise.get();
      if (decision === "approved") await ctx.run("ship", () => ship(id, address));
      return decision;
    },

    // A promise is resolved once. A second or late answer fails with status 409.
    decide: async (ctx: restate.WorkflowSharedContext, approved: boolean): Promise<void> => {
      if (typeof approved !== "boolean") throw new restate.TerminalError("send true or false", { errorCode: 400 });
      await ctx.promise<Decision>("decision").resolve(approved ? "approved" : "rejected");
    },

    status: async (ctx: restate.WorkflowSharedContext): Promise<Decision | "undecided"> => {
      return (await ctx.promise<Decision>("decision").peek()) ?? "undecided";
    },
  },
});
