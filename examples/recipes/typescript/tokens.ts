// Writes to a stream from inside a step, where the SDK allows no calls. See docs/streams.md, "Write inside a step".
import { setTimeout } from "node:timers/promises";
import { type Request, TerminalError } from "@restatedev/restate-sdk";

const INGRESS = process.env.ABIDE_INGRESS_URL ?? "http://localhost:8080";
const TOKEN = process.env.ABIDE_TOKEN;
const TRIES_MAX = 20;

export type Write = (message: unknown) => Promise<void>;

// Begins one attempt of a step by appending `marker`. `request` is `ctx.request()`. From then on, the stream rejects the
// earlier attempts of that invocation. Await each write, so that nothing is unsent when the step returns.
export async function beginAttempt(stream: string, request: Request, marker: unknown): Promise<Write> {
  const url = `${INGRESS}/api/v1${request.scope ? `/scope/${request.scope}` : ""}/streams/${stream}`;
  let epoch = Date.now();
  let seq = 0;

  // The same numbers make a repeated request harmless.
  const post = async (message: unknown): Promise<Response> => {
    const headers = {
      "content-type": "application/json",
      "producer-id": request.id,
      "producer-epoch": String(epoch),
      "producer-seq": String(seq),
      ...(TOKEN && { authorization: `Bearer ${TOKEN}` }),
    };
    // An array would count as several messages.
    const body = JSON.stringify([message]);
    const send = () => fetch(url, { method: "POST", headers, body, signal: AbortSignal.timeout(60_000) });
    for (let tries = 1; tries < TRIES_MAX; tries++) {
      const response = await send().catch(() => undefined);
      if (response && response.status !== 429 && response.status !== 503) return response;
      await setTimeout(500);
    }
    return send();
  };
  const check = async (response: Response): Promise<void> => {
    if (!response.ok) {
      const message = `cannot append to ${stream}: ${response.status} ${await response.text()}`;
      // A retry would call the model again, although the stream stays closed or full.
      throw response.headers.has("stream-closed") || response.status === 413 ? new TerminalError(message) : new Error(message);
    }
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
