import * as restate from "@restatedev/restate-sdk";

type State = { items: string[] };

export const cart = restate.object({
  name: "Cart",
  handlers: {
    // One such handler runs at a time for each key, so no addition is lost.
    add: async (ctx: restate.ObjectContext<State>, item: string): Promise<number> => {
      const items = [...((await ctx.get("items")) ?? []), item];
      ctx.set("items", items);
      return items.length;
    },

    clear: async (ctx: restate.ObjectContext<State>): Promise<void> => {
      ctx.clearAll();
    },

    // A shared handler only reads, and does not wait for the others.
    items: restate.handlers.object.shared(async (ctx: restate.ObjectSharedContext<State>): Promise<string[]> => {
      return (await ctx.get("items")) ?? [];
    }),
  },
});
