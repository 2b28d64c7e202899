import * as restate from "@restatedev/restate-sdk";
import { sendMail, ship } from "./providers.ts";

type Decision = "approved" | "rejected" | "expired";
type Answer = { code: string; approved: boolean };

export const order = restate.workflow({
  name: "Order",
  handlers: {
    run: async (ctx: restate.WorkflowContext, address: string): Promise<Decision> => {
      const id = ctx.rand.uuidv4();
      const code = ctx.rand.uuidv4();
      ctx.set("code", code);
      await ctx.run("ask for approval", () => sendMail(id, `please approve ${ctx.key} with the code ${code}`));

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

    decide: async (ctx: restate.WorkflowSharedContext, answer: Answer): Promise<void> => {
      if (typeof answer?.code !== "string" || typeof answer.approved !== "boolean") {
        throw new restate.TerminalError("send a code, and true or false", { errorCode: 400 });
      }
      if (answer.code !== (await ctx.get<string>("code"))) {
        throw new restate.TerminalError("no order has asked for this answer", { errorCode: 404 });
      }
      // A promise is resolved once. A second answer, or one after the timeout, fails with status 409.
      await ctx.promise<Decision>("decision").resolve(answer.approved ? "approved" : "rejected");
    },

    status: async (ctx: restate.WorkflowSharedContext): Promise<Decision | "undecided"> => {
      return (await ctx.promise<Decision>("decision").peek()) ?? "undecided";
    },
  },
});
