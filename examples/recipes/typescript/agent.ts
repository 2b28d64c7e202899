import * as restate from "@restatedev/restate-sdk";
import { connect } from "@restatedev/restate-sdk-clients";
import { generate, lookUpStock, type Message } from "./model.ts";

const WINDOW = 20;
const MAX_TURNS = 5;
const ingress = connect({ url: process.env.ABIDE_INGRESS_URL ?? "http://localhost:8080" });

// The text that the model has written so far. Clients read it while the agent works.
export const draft = restate.object({
  name: "Draft",
  handlers: {
    write: async (ctx: restate.ObjectContext, text: string): Promise<void> => ctx.set("text", text),
    read: restate.handlers.object.shared(async (ctx: restate.ObjectSharedContext): Promise<string> => {
      return (await ctx.get<string>("text")) ?? "";
    }),
  },
  options: { idempotencyRetention: { minutes: 1 } },
});

export const agent = restate.object({
  name: "Agent",
  handlers: {
    ask: async (ctx: restate.ObjectContext, question: string): Promise<string> => {
      let count = (await ctx.get<number>("count")) ?? 0;
      const messages: Message[] = [];
      for (let index = Math.max(0, count - WINDOW); index < count; index++) {
        messages.push((await ctx.get<Message>(`message-${index}`))!);
      }
      const remember = (message: Message): void => {
        messages.push(message);
        ctx.set(`message-${count}`, message);
        ctx.set("count", ++count);
      };

      remember({ role: "user", text: question });
      // A step must not use the context, so it writes the draft as a client.
      const { write } = ingress.objectClient(draft, ctx.key);
      for (let turn = 0; turn < MAX_TURNS; turn++) {
        const reply = await ctx.run("ask the model", () => generate(messages, write));
        remember(reply);
        if (reply.role === "assistant") return reply.text;
        remember({ role: "tool-result", text: await ctx.run("look up the stock", () => lookUpStock(reply.text)) });
      }
      throw new restate.TerminalError(`no answer after ${MAX_TURNS} turns`);
    },
  },
  // Abide sends only the entries that a handler reads.
  options: { enableLazyState: true },
});
