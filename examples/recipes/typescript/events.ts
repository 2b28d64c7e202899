import * as restate from "@restatedev/restate-sdk";
import { render } from "./providers.ts";

type State = { files: string[] };

export const album = restate.object({
  name: "Album",
  handlers: {
    add: async (ctx: restate.ObjectContext<State>, page: string): Promise<void> => {
      const file = await ctx.run("render", () => render(page));
      ctx.set("files", [...((await ctx.get("files")) ?? []), file]);
    },

    finish: async (ctx: restate.ObjectContext<State>): Promise<string[]> => {
      const files = (await ctx.get("files")) ?? [];
      ctx.clearAll();
      return files;
    },
  },
});
