// Stands in for a language model with one tool. It needs no network and no API key.
import { setTimeout } from "node:timers/promises";

export type Message = { role: "user" | "assistant" | "tool-call" | "tool-result"; text: string };

// Calls the tool for a question about the "stock of" an item. Otherwise it answers word by word, and passes the text
// so far to `onText`.
export async function generate(messages: Message[], onText: (text: string) => PromiseLike<void>): Promise<Message> {
  await onText("");
  const last = messages[messages.length - 1];
  const item = /stock of (\w+)/.exec(last.text)?.[1];
  if (last.role === "user" && item) return { role: "tool-call", text: item };

  const answer = last.role === "tool-result" ? `We have ${last.text}.` : `I have read ${messages.length} of our messages.`;
  const words = answer.split(" ");
  for (let count = 1; count <= words.length; count++) {
    await setTimeout(100);
    await onText(words.slice(0, count).join(" "));
  }
  return { role: "assistant", text: answer };
}

export function lookUpStock(item: string): string {
  return `7 ${item} in stock`;
}
