// Stands in for a language model and a tool. It needs no network and no API key.
import { Readable } from "node:stream";
import { setTimeout } from "node:timers/promises";
import { TerminalError } from "@restatedev/restate-sdk";
import { generateId, type LanguageModel, tool } from "ai";
import { MockLanguageModelV4 } from "ai/test";
import { z } from "zod";

type Call = Parameters<MockLanguageModelV4["doStream"]>[0];
type Part = Awaited<ReturnType<MockLanguageModelV4["doStream"]>>["stream"] extends ReadableStream<infer It> ? It : never;

// The time for each word, in milliseconds.
const WORD_MS = Number(process.env.WORD_MS ?? 100);
const usage = {
  inputTokens: { total: 0, noCache: 0, cacheRead: 0, cacheWrite: 0 },
  outputTokens: { total: 0, text: 0, reasoning: 0 },
};

export const model: LanguageModel = new MockLanguageModelV4({
  doStream: async (call) => ({ stream: Readable.toWeb(Readable.from(reply(call))) as ReadableStream<Part> }),
});

export const stock = tool({
  description: "Looks up the stock of an item",
  inputSchema: z.object({ item: z.string() }),
  execute: ({ item }) => {
    console.log("look up", item);
    if (item === "unicorns") throw new TerminalError("no such item");
    return `7 ${item} in stock`;
  },
});

// Calls the tool for a question about the "stock of" an item, and follows the orders "Count to N" and "Fail".
async function* reply({ prompt, abortSignal: signal }: Call): AsyncGenerator<Part> {
  const messages = prompt.filter((message) => message.role !== "system");
  const last = messages.at(-1)!.content[0];
  const question = last.type === "text" ? last.text : "";
  if (question === "Fail") return yield { type: "error", error: new Error("the model is overloaded") };
  const item = /stock of (\w+)/.exec(question)?.[1];
  if (item) {
    yield { type: "tool-call", toolCallId: generateId(), toolName: "stock", input: JSON.stringify({ item }) };
    return yield { type: "finish", finishReason: { unified: "tool-calls", raw: undefined }, usage };
  }

  const length = Number(/count to (\d{1,4})/i.exec(question)?.[1] ?? 0);
  let answer = Array.from({ length }, (_, index) => index + 1).join(" ") || `I have read ${messages.length} of our messages.`;
  if (last.type === "tool-result" && "value" in last.output) answer = `We have ${last.output.value}.`;
  yield { type: "text-start", id: "text" };
  for (const delta of answer.split(/(?= )/)) {
    await setTimeout(WORD_MS);
    if (signal?.aborted) return console.log("the model was stopped");
    yield { type: "text-delta", id: "text", delta };
  }
  yield { type: "text-end", id: "text" };
  yield { type: "finish", finishReason: { unified: "stop", raw: undefined }, usage };
}
