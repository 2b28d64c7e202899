import * as restate from "@restatedev/restate-sdk";
import { render } from "./providers.ts";

export const book = restate.workflow({
  name: "Book",
  handlers: {
    run: async (ctx: restate.WorkflowContext, chapters: string[]): Promise<void> => {
      for (const [index, chapter] of chapters.entries()) {
        await ctx.run("render", () => render(chapter));
        ctx.set("done", index + 1);
      }
    },
    progress: async (ctx: restate.WorkflowSharedContext): Promise<number> => (await ctx.get<number>("done")) ?? 0,
  },
});
