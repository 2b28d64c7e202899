// Writes to a stream from inside a step, where the SDK allows no calls. See docs/streams.md, "Write inside a step".
import { setTimeout } from "node:timers/promises";

const INGRESS = process.env.ABIDE_INGRESS_URL ?? "http://localhost:8080";
const TRIES_MAX = 20;

export type Write = (message: unknown) => Promise<void>;

// Begins one attempt of a step by appending `marker`. From then on, the stream rejects the earlier attempts of the
// same `producer`. Await each write, so that nothing is unsent when the step returns.
export async function beginAttempt(stream: string, producer: string, marker: unknown): Promise<Write> {
  let epoch = Date.now();
  let seq = 0;

  // The same numbers make a repeated request harmless.
  const post = async (message: unknown): Promise<Response> => {
    const headers = {
      "content-type": "application/json",
      "producer-id": producer,
      "producer-epoch": String(epoch),
      "producer-seq": String(seq),
    };
    // An array would count as several messages.
    const request = { method: "POST", headers, body: JSON.stringify([message]) };
    for (let tries = 1; tries < TRIES_MAX; tries++) {
      const response = await fetch(`${INGRESS}/api/v1/streams/${stream}`, request).catch(() => undefined);
      if (response && response.status !== 429 && response.status !== 503) return response;
      await setTimeout(500);
    }
    return fetch(`${INGRESS}/api/v1/streams/${stream}`, request);
  };
  const check = async (response: Response): Promise<void> => {
    if (!response.ok) throw new Error(`cannot append to ${stream}: ${response.status} ${await response.text()}`);
    seq++;
  };

  let first = await post(marker);
  // An earlier attempt has used this epoch or a higher one, perhaps on a machine whose clock is ahead.
  while ([204, 403].includes(first.status) && first.headers.has("producer-epoch")) {
    epoch = Number(first.headers.get("producer-epoch")) + 1;
    first = await post(marker);
  }
  await check(first);
  return async (message) => check(await post(message));
}
