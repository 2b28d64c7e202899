// Stands in for a language model with one tool. It needs no network and no API key.
import { setTimeout } from "node:timers/promises";

export type Message = { role: "user" | "assistant" | "tool-call" | "tool-result"; text: string };

// The time for each word, in milliseconds. Raise it to have time for a kill in the middle of an answer.
const WORD_MS = Number(process.env.WORD_MS ?? 100);

// Calls the tool for a question about the "stock of" an item. Otherwise it answers word by word, and passes each word
// to `onToken`.
export async function generate(messages: Message[], onToken: (token: string) => Promise<void>): Promise<Message> {
  const last = messages[messages.length - 1];
  const item = /stock of (\w+)/.exec(last.text)?.[1];
  if (last.role === "user" && item) return { role: "tool-call", text: item };

  const answer = last.role === "tool-result" ? `We have ${last.text}.` : `I have read ${messages.length} of our messages.`;
  for (const word of answer.split(/(?= )/)) {
    await setTimeout(WORD_MS);
    await onToken(word);
  }
  return { role: "assistant", text: answer };
}

export function lookUpStock(item: string): string {
  return `7 ${item} in stock`;
}
