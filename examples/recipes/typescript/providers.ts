// Stands in for the APIs of other companies. Like a real API, each function ignores a repeated request with the same
// idempotency key, and has inputs for tests that make it fail.
import { setTimeout } from "node:timers/promises";
import * as restate from "@restatedev/restate-sdk";

const effects = new Map<string, string>();
const outages = new Map<string, number>();

// Lets tests see what has happened.
export const providers = restate.service({
  name: "Providers",
  handlers: {
    effects: (ctx: restate.Context, word: string): Promise<string[]> =>
      ctx.run("list", () => [...effects.values()].filter((effect) => effect.includes(word))),
  },
});

export function sendMail(key: string, text: string): void {
  perform("mail", key, text);
}

export function requestSignature(callbackId: string, contract: string): void {
  perform("sign", callbackId, `${contract} ${callbackId}`);
}

export function reserve(key: string, item: string): void {
  perform("reserve", key, item);
}

export function release(key: string): void {
  revert("reserve", "release", key);
}

// A card that starts with "declined" is refused. "flaky" fails twice, and "offline" always.
export function charge(key: string, card: string): void {
  if (card.startsWith("declined")) throw new restate.TerminalError("the card was declined", { errorCode: 402 });
  const failures = outages.get(key) ?? 0;
  if (card.startsWith("offline") || (card.startsWith("flaky") && failures < 2)) {
    outages.set(key, failures + 1);
    throw new Error("the bank does not answer");
  }
  perform("charge", key, card);
}

export function refund(key: string): void {
  revert("charge", "refund", key);
}

// An address that starts with "nowhere" is refused.
export function ship(key: string, address: string): void {
  if (address.startsWith("nowhere")) throw new restate.TerminalError(`cannot ship to ${address}`, { errorCode: 422 });
  perform("ship", key, address);
}

export function recall(key: string): void {
  revert("ship", "recall", key);
}

// Has no idempotency key, so tests see each execution. A name that starts with "endless" takes an hour.
export async function render(name: string, signal?: AbortSignal): Promise<string> {
  const key = crypto.randomUUID();
  perform("begin", key, name);
  try {
    return await setTimeout(name.startsWith("endless") ? 3_600_000 : 200, `${name}.pdf`, { signal });
  } finally {
    perform("end", key, name);
  }
}

function perform(action: string, key: string, subject: string): void {
  if (effects.has(`${action} ${key}`)) return;
  effects.set(`${action} ${key}`, `${action} ${subject}`);
  console.log(action, subject);
}

// Does nothing if the action has not happened.
function revert(action: string, opposite: string, key: string): void {
  const effect = effects.get(`${action} ${key}`);
  if (effect) perform(opposite, key, effect.slice(action.length + 1));
}
