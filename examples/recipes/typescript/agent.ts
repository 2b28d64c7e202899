import * as restate from "@restatedev/restate-sdk";
import { generate, lookUpStock, type Message } from "./model.ts";
import { beginAttempt } from "./tokens.ts";

const WINDOW = 20;
const MAX_TURNS = 5;
// The built-in object through which handlers write to streams.
const streams = { name: "restate.streams" } as restate.VirtualObjectDefinition<
  "restate.streams",
  { append: (ctx: restate.ObjectContext, message: unknown) => Promise<string> }
>;

export const agent = restate.object({
  name: "Agent",
  handlers: {
    ask: async (ctx: restate.ObjectContext, question: string): Promise<string> => {
      let count = (await ctx.get<number>("count")) ?? 0;
      const messages: Message[] = [];
      for (let index = Math.max(0, count - WINDOW); index < count; index++) {
        messages.push((await ctx.get<Message>(`message-${index}`))!);
      }
      const stream = `Agent/${encodeURIComponent(ctx.key)}/chat`;
      const remember = async (message: Message): Promise<void> => {
        messages.push(message);
        ctx.set(`message-${count}`, message);
        await ctx.objectClient(streams, stream).append({ index: count, ...message });
        ctx.set("count", ++count);
      };

      await remember({ role: "user", text: question });
      for (let turn = 0; turn < MAX_TURNS; turn++) {
        // A step must not use the context, so it writes its tokens as a client.
        const [index, request] = [count, ctx.request()];
        const reply = await ctx.run("ask the model", async () => {
          const write = await beginAttempt(stream, request, { index, begins: true });
          return generate(messages, (token) => write({ index, token }));
        });
        await remember(reply);
        if (reply.role === "assistant") return reply.text;
        await remember({ role: "tool-result", text: await ctx.run("look up the stock", () => lookUpStock(reply.text)) });
      }
      throw new restate.TerminalError(`no answer after ${MAX_TURNS} turns`);
    },
  },
  // Abide sends only the entries that a handler reads.
  options: { enableLazyState: true },
});
