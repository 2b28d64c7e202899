// Connects the AI SDK's `useChat` to Abide: `chatObject` runs in the service, `chatRoute` in the web server, and
// `openChat` in the browser. See docs/guide/recipes/agent.md.
//
// The state of an object has the questions and the finished answers. A stream has the draft of one answer. Its chunks
// lack `start-step`, so `reset-step` discards the whole draft, and each writer or reader can start over at any time.
import type * as Restate from "@restatedev/restate-sdk";
import * as ai from "ai";

// The earlier turns that the model reads, the turns that a page loads, and the calls of the model for one answer.
const MODEL_TURNS = 10;
const PAGE_TURNS = 50;
const MODEL_CALLS_MAX = 10;
const STEP_RETRIES = { maxRetryAttempts: 5, initialRetryInterval: 500 };
// How long a step waits for its last append, and how often an append creates a missing stream.
const FLUSH_MS = 10_000;
const CREATIONS_MAX = 20;
const RETRY_MS = 500;
// Longer than a long poll.
const TIMEOUT_MS = 30_000;

type Metadata = { cut?: "stopped" | "failed" };
export type Message = ai.UIMessage<Metadata>;
type Chunk = ai.UIMessageChunk<Metadata>;
type ToolCall = Chunk & { type: "tool-input-available" };
// `answer` is missing while the invocation runs, and after it was killed.
type Turn = { id: string; question: string; invocation?: Restate.InvocationId; answer?: Chunk[] };
type Page = { chunks: Chunk[]; offset: string; hasEnded?: boolean; error?: string };
type Chat = { service: string; scope?: string; key: string };
type Settings = Omit<Parameters<typeof ai.streamText<ai.ToolSet>>[0], "prompt" | "messages" | "stopWhen" | "abortSignal" | "toolsContext"> & { toolsContext?: Record<string, unknown> };

const RESET: Chunk = { type: "reset-step" };
const FAILED: Chunk[] = [{ type: "finish", messageMetadata: { cut: "failed" } }];

// The service

// The built-in object through which handlers write to streams.
const streams = { name: "restate.streams" } as Restate.VirtualObjectDefinition<
  "restate.streams",
  Record<"own" | "close" | "append", (ctx: Restate.ObjectContext, chunk: Chunk | null) => Promise<string>>
>;

// Defines an object with one key for each chat. `settingsOf` returns the options of `streamText`. The SDK is a
// parameter, because a browser cannot import it.
export function chatObject(restate: typeof Restate, service: string, settingsOf: (chat: Chat) => Settings) {
  const { shared } = restate.handlers.object;
  return restate.object({
    name: service,
    handlers: {
      ask: async (ctx: Restate.ObjectContext, question: string): Promise<string> => {
        if (!isQuestion(question)) throw new restate.TerminalError("invalid question: send a text", { errorCode: 400 });
        const { id: invocation, idempotencyKey: id = invocation, scope } = ctx.request();
        const chat = { service, scope, key: ctx.key };
        const stream = streamOf(chat, id);
        // A stream does not expire while its owner runs, and is closed even if the owner is killed.
        await ctx.objectClient(streams, stream).own(null);
        const turns = [...(await lastTurns(ctx, MODEL_TURNS)), { id, question }];
        const count = (await ctx.get<number>("count")) ?? 0;
        ctx.set<Turn>(`turn-${count}`, { id, question, invocation });
        ctx.set("count", count + 1);

        const answer = new Answer(restate, ctx, streamUrl(chat, id));
        const finish = (messageMetadata: Metadata): void => {
          const last: Chunk = { type: "finish", messageMetadata };
          ctx.set<Turn>(`turn-${count}`, { id, question, answer: [...answer.chunks, last] });
          ctx.objectSendClient(streams, stream).append(last);
          // A stream that was deleted and created again has no owner.
          ctx.objectSendClient(streams, stream).close(null);
        };
        try {
          await answer.generate(settingsOf(chat), turns);
        } catch (error) {
          if (error instanceof restate.TerminalError) {
            await answer.cut();
            finish({ cut: error instanceof restate.CancelledError ? "stopped" : "failed" });
          }
          throw error;
        }
        finish({});
        return answer.chunks.map((chunk) => (chunk.type === "text-delta" ? chunk.delta : "")).join("");
      },
      history: shared((ctx: Restate.ObjectSharedContext, from?: string) => lastTurns(ctx, PAGE_TURNS, from)),
      // A question that waits for its turn is not in the state yet, so its invocation is found by its idempotency key.
      stop: shared(async (ctx: Restate.ObjectSharedContext, id: string): Promise<boolean> => {
        const turn = (await lastTurns(ctx, 1)).find((it) => it.id === id);
        const chat = { service, scope: ctx.request().scope, key: ctx.key };
        const invocation = turn ? turn.invocation : await ctx.run("find the question", () => lookUp(chat, id), STEP_RETRIES);
        if (invocation) ctx.cancel(invocation);
        return invocation !== undefined;
      }),
    },
    // After the inactivity timeout, a cancellation no longer reaches a running step.
    options: { enableLazyState: true, inactivityTimeout: { minutes: 15 } },
  });
}

async function lookUp(chat: Chat, id: string): Promise<Restate.InvocationId> {
  const response = await ingress("POST", "/restate/lookup", questionOf(chat, id));
  if (!response.ok) throw new Error(`cannot find the question: ${response.status} ${await response.text()}`);
  return (await response.json()).invocationId;
}

// Reads up to `limit` turns, but none before the one with the id `from`.
async function lastTurns(ctx: Pick<Restate.ObjectSharedContext, "get">, limit: number, from?: string): Promise<Turn[]> {
  const count = (await ctx.get<number>("count")) ?? 0;
  const turns: Turn[] = [];
  for (let index = count - 1; index >= Math.max(0, count - limit); index--) {
    const turn = await ctx.get<Turn>(`turn-${index}`);
    if (!turn) break;
    turns.unshift(turn);
    if (turn.id === from) break;
  }
  return turns;
}

// One attempt of an answer. Each call of the model or of a tool is a step, whose result is its chunks.
class Answer {
  // The chunks of the completed steps.
  chunks: Chunk[] = [];
  private draft?: Draft;
  private readonly stopped = new AbortController();
  private readonly restate: typeof Restate;
  private readonly ctx: Restate.Context;
  private readonly url: string;

  constructor(restate: typeof Restate, ctx: Restate.Context, url: string) {
    [this.restate, this.ctx, this.url] = [restate, ctx, url];
    ctx.request().attemptCompletedSignal.addEventListener("abort", () => this.stopped.abort());
  }

  async generate(settings: Settings, turns: Turn[]): Promise<void> {
    const { tools = {} } = settings;
    for (let count = 0; count < MODEL_CALLS_MAX; count++) {
      const messages = await promptOf(turns.with(-1, { ...turns.at(-1)!, answer: this.chunks }), tools);
      const reply = await this.askModel(settings, messages);
      if (reply.some(({ type }) => type === "tool-approval-request")) {
        throw new this.restate.TerminalError("cannot call a tool that needs an approval");
      }
      const calls = reply.filter((it) => it.type === "tool-input-available").filter((it) => !it.providerExecuted);
      if (calls.length === 0 && !reply.some(({ type }) => type === "tool-input-error")) return;
      for (const call of calls) await this.callTool(settings, call, messages);
    }
    throw new this.restate.TerminalError(`no answer after ${MODEL_CALLS_MAX} calls of the model`);
  }

  // Stops the model, and keeps what it has written.
  async cut(): Promise<void> {
    this.stopped.abort();
    const kept = this.ctx.run("keep the draft", async () => compact(await this.lastDraft()));
    // A second cancellation rejects this step.
    this.chunks = await kept.catch(() => this.chunks);
  }

  // After a pause or a failure, only the stream has the text of the interrupted step.
  private async lastDraft(): Promise<Chunk[]> {
    if (this.draft?.hasGrown) return this.draft.chunks;
    const response = await ingress("GET", this.url);
    const streamed: Chunk[] = response.ok && response.headers.has("stream-up-to-date") ? await response.json() : [];
    const draft = compact(streamed.slice(streamed.findLastIndex(({ type }) => type === RESET.type) + 1));
    return draft.length > this.chunks.length ? draft : this.chunks;
  }

  private askModel(settings: Settings, messages: ai.ModelMessage[]): Promise<Chunk[]> {
    // `streamText` would run the tools inside this step.
    const declared = Object.entries(settings.tools ?? {}).map(([name, tool]) => [name, { ...tool, execute: undefined }]);
    const tools: ai.ToolSet = Object.fromEntries(declared);
    return this.step("ask the model", async (draft) => {
      let failure: unknown;
      const onError = ({ error }: { error: unknown }): void => void (failure = error);
      const { stream } = ai.streamText({ maxRetries: 0, ...(settings as Omit<Settings, "toolsContext">), tools, messages, onError, abortSignal: this.stopped.signal });
      for await (const chunk of ai.toUIMessageStream<ai.ToolSet, Message>({ stream, tools, sendStart: false, sendFinish: false })) {
        if (chunk.type === "error") throw failure ?? new Error(chunk.errorText);
        if (chunk.type === "abort") throw new Error("the call of the model was aborted");
        if (chunk.type !== "start-step") draft.add(chunk);
      }
    });
  }

  private async callTool(settings: Settings, call: ToolCall, messages: ai.ModelMessage[]): Promise<void> {
    const { toolName, toolCallId } = call;
    const tool: ai.Tool = settings.tools![toolName];
    try {
      await this.step(toolName, async (draft) => {
        if (!tool.execute) throw new this.restate.TerminalError(`the tool ${toolName} has no function 'execute'`);
        for await (const part of runTool(settings, call, messages, this.stopped.signal)) {
          if (part.type === "error" || part.type === "tool-error") throw part.error;
          if (part.type !== "tool-result") continue;
          draft.add({ type: "tool-output-available", toolCallId, output: part.output ?? null, preliminary: part.preliminary });
        }
      });
    } catch (error) {
      if (!(error instanceof this.restate.TerminalError) || error instanceof this.restate.CancelledError) throw error;
      await this.step("report the error", async (draft) => draft.add({ type: "tool-output-error", toolCallId, errorText: error.message }));
    }
  }

  private async step(name: string, write: (draft: Draft) => Promise<void>): Promise<Chunk[]> {
    const { signal } = this.stopped;
    const run = async (): Promise<Chunk[]> => {
      const draft = (this.draft ??= new Draft(this.url, this.chunks, signal));
      const start = draft.chunks.length;
      await write(draft).catch((error) => {
        if (!signal.aborted) throw error;
      });
      // An aborted step has no result. An error would fail the attempt before it has stored the draft.
      if (signal.aborted) return new Promise(() => {});
      const isWritten = await Promise.race([draft.written.then(() => true), sleep(FLUSH_MS)]);
      if (!isWritten) console.warn(`cannot append to ${this.url} in time: check ABIDE_INGRESS_URL`);
      return compact(draft.chunks.slice(start));
    };
    const added = await this.ctx.run(name, run, STEP_RETRIES);
    this.chunks = [...this.chunks, ...added];
    return added;
  }
}

// Lets `streamText` run one tool. A direct call of `execute` would miss what the AI SDK does around it: it iterates
// generators, validates the context, applies timeouts and calls hooks.
function runTool(settings: Settings, call: ToolCall, messages: ai.ModelMessage[], abortSignal: AbortSignal): AsyncIterable<ai.TextStreamPart<ai.ToolSet>> {
  const tool: ai.Tool = settings.tools![call.toolName];
  // The step of the model has already parsed the input, and has called the hooks for it.
  const runnable = {
    type: tool.type === "dynamic" ? "dynamic" : "function",
    inputSchema: ai.jsonSchema({}),
    contextSchema: tool.contextSchema,
    execute: tool.execute?.bind(tool),
  } as ai.Tool;
  return ai.streamText<ai.ToolSet>({
    model: modelThatCalls(call),
    messages,
    abortSignal,
    tools: { [call.toolName]: runnable },
    toolsContext: settings.toolsContext as never,
    timeout: { toolMs: ai.getToolTimeoutMs(settings.timeout, call.toolName) },
    experimental_sandbox: settings.experimental_sandbox,
    onToolExecutionStart: settings.onToolExecutionStart ?? settings.experimental_onToolCallStart,
    onToolExecutionEnd: settings.onToolExecutionEnd ?? settings.experimental_onToolCallFinish,
    // Telemetry would report a call of a model that does not exist.
    telemetry: { isEnabled: false },
  }).stream;
}

// A model whose only reply is a recorded call of a tool.
function modelThatCalls({ toolName, toolCallId, input }: ToolCall): ai.LanguageModel {
  const usage = {
    inputTokens: { total: 0, noCache: 0, cacheRead: 0, cacheWrite: 0 },
    outputTokens: { total: 0, text: 0, reasoning: 0 },
  };
  const reply = [
    { type: "tool-call", toolName, toolCallId, input: JSON.stringify(input) },
    { type: "finish", finishReason: { unified: "tool-calls", raw: undefined }, usage },
  ] as const;
  return {
    specificationVersion: "v4",
    provider: "abide",
    modelId: "journal",
    // Prevents downloads of the files in the messages.
    supportedUrls: { "*/*": [/^/] },
    doGenerate: () => Promise.reject(new Error("this model only streams")),
    doStream: async () => ({ stream: readable(reply.values()) }),
  };
}

// Writes chunks to a stream from inside steps; see docs/guide/streams.md, "Write inside a step". It never fails a step,
// because a retry would pay for the model again, and readers get the finished answer from the state.
class Draft {
  readonly chunks: Chunk[];
  written = Promise.resolve();
  hasGrown = false;
  private sent = 0;
  private epoch = Date.now();
  private seq = 0;
  private hasFailed = false;
  private readonly url: string;
  private readonly signal: AbortSignal;

  constructor(url: string, chunks: Chunk[], signal: AbortSignal) {
    [this.url, this.chunks, this.signal] = [url, [...chunks], signal];
  }

  // Chunks that arrive during an append share the next one.
  add(chunk: Chunk): void {
    this.chunks.push(chunk);
    this.hasGrown = true;
    this.written = this.written.then(() => this.send());
  }

  private async send(): Promise<void> {
    const end = this.chunks.length;
    let creations = 0;
    while (this.sent < end && !this.hasFailed && !this.signal.aborted) {
      // The same numbers make a repeated request harmless.
      const producer = { "producer-id": "draft", "producer-epoch": `${this.epoch}`, "producer-seq": `${this.seq}` };
      const chunks = this.seq === 0 ? [RESET, ...this.chunks.slice(0, end)] : this.chunks.slice(this.sent, end);
      const response = await ingress("POST", this.url, compact(chunks), producer);
      const { status, headers } = response;
      if (this.seq === 0 && [204, 403].includes(status) && headers.has("producer-epoch")) {
        // An earlier attempt has used this epoch or a higher one, perhaps on a machine whose clock is ahead.
        this.epoch = Number(headers.get("producer-epoch")) + 1;
      } else if (response.ok) {
        [this.sent, this.seq] = [end, this.seq + 1];
      } else if ((status === 404 || headers.has("producer-expected-seq")) && creations++ < CREATIONS_MAX) {
        // The stream has been deleted.
        await ingress("PUT", this.url);
        this.seq = 0;
      } else if (isTemporary(response)) {
        await sleep(RETRY_MS);
      } else {
        this.hasFailed = true;
        console.warn(`cannot append to ${this.url}: ${status} ${await response.text()}`);
      }
    }
  }
}

// Joins the tokens of each text, and keeps only the latest value of a tool.
function compact(chunks: Chunk[]): Chunk[] {
  const joined: Chunk[] = [];
  for (const chunk of chunks) {
    const last = joined.at(-1);
    if (last && "delta" in last && "delta" in chunk && last.type === chunk.type && last.id === chunk.id) {
      joined[joined.length - 1] = { ...last, ...chunk, delta: last.delta + chunk.delta };
    } else if (last?.type === "tool-output-available" && chunk.type === last.type && last.toolCallId === chunk.toolCallId) {
      joined[joined.length - 1] = chunk;
    } else {
      joined.push(chunk);
    }
  }
  return joined;
}

async function promptOf(turns: Turn[], tools: ai.ToolSet): Promise<ai.ModelMessage[]> {
  // The results of tools must come between the model's replies, so the steps need their boundaries again.
  const withSteps = turns.map((turn) => ({ ...turn, answer: turn.answer?.map(asBoundary) }));
  return ai.convertToModelMessages(await messagesOf(withSteps), { tools, ignoreIncompleteToolCalls: true });
}

function asBoundary(chunk: Chunk): Chunk {
  return chunk.type === "finish-step" ? { type: "start-step" } : chunk;
}

// The web server

// Answers a request of `openChat`. Take the scope and the key from the user's session: the request can reach only
// this chat.
export async function chatRoute(request: Request, chat: Chat): Promise<Response> {
  // A form on another website cannot send this content type.
  const isJson = request.headers.get("content-type") === "application/json";
  const { action, id, question, offset } = (isJson && (await request.json().catch(() => null))) || {};
  const isId = typeof id === "string" && /^[\w-]{1,100}$/.test(id);
  // A URL would lose these segments.
  if ([chat.scope, chat.key].some((it) => it === "" || it === "." || it === "..")) return reject("invalid chat");
  const urlOf = (mode: string) => `/restate${scopeOf(chat)}/${mode}/${chat.service}/${encodeURIComponent(chat.key)}/${action}`;

  if (action === "history") return forward(await ingress("POST", urlOf("call"), isId ? id : null));
  if (action === "stop" && isId) return forward(await ingress("POST", urlOf("call"), id));
  if (action === "read" && isId && typeof offset === "string") return readDraft(chat, id, offset);
  if (action === "ask" && isId && isQuestion(question)) {
    // A rule for this limit key holds back answers, but not `stop` and `history`.
    const headers = { "idempotency-key": id, ...(chat.scope && { "x-restate-limit-key": "answers" }) };
    return forward(await ingress("POST", urlOf("send"), question, headers));
  }
  return reject("invalid request");
}

// Waits for the chunks after an offset. If there are none, reports whether the answer has ended.
async function readDraft(chat: Chat, id: string, offset: string): Promise<Response> {
  const read = await ingress("GET", `${streamUrl(chat, id)}?${new URLSearchParams({ offset, live: "long-poll" })}`);
  if (!read.ok && read.status !== 404 && read.status !== 410) return forward(read);
  const page: Page = { chunks: [], offset: read.headers.get("stream-next-offset") ?? "-1" };
  if (read.status === 200) return Response.json({ ...page, chunks: await read.json() });

  const status = await ingress("POST", "/restate/status", questionOf(chat, id));
  if (!status.ok && status.status !== 404) return forward(status);
  const { stage, error } = await status.json();
  return Response.json({ ...page, hasEnded: !status.ok || stage === "completed", error: error?.message });
}

function forward({ body, status }: Response): Response {
  return new Response(body, { status, headers: { "content-type": "application/json" } });
}

function reject(message: string): Response {
  return Response.json({ message }, { status: 400 });
}

// The browser

// Loads the chat that `chatRoute` serves at `url`, which must differ for each user and chat. Pass the result to
// `useChat`. Its `cancel` stops the model, whereas the `stop` of `useChat` only stops reading.
export async function openChat(url: string, headers: Record<string, string> = {}) {
  const post = async <T>(body: object, signal?: AbortSignal): Promise<T> => {
    for (; ; await sleep(RETRY_MS)) {
      const response = await exchange("POST", url, body, headers, signal);
      signal?.throwIfAborted();
      if (response.ok) return response.json();
      if (!isTemporary(response)) throw new Error(`cannot use the chat: ${response.status} ${await response.text()}`);
    }
  };
  const turns = await post<Turn[]>({ action: "history" });
  // A question is part of the history only when its answer has begun. Until then, the tab remembers it across reloads.
  const storage: Storage | undefined = globalThis.sessionStorage;
  const waiting: Turn | null = JSON.parse(storage?.getItem(url) ?? "null");
  if (waiting && !turns.some(({ id }) => id === waiting.id)) turns.push(waiting);
  let current = turns.at(-1)?.answer ? undefined : turns.at(-1);
  let cancelled: Turn | undefined;
  let sent: Promise<unknown> | undefined;

  async function* follow(turn: Turn, signal?: AbortSignal): AsyncGenerator<Chunk> {
    const { id } = turn;
    yield startOf(turn);
    let page: Page = { chunks: [], offset: "-1" };
    while (!page.hasEnded) {
      page = await post<Page>({ action: "read", id, offset: page.offset }, signal);
      if (page.chunks.length === 0 && !page.hasEnded) await sleep(100);
      yield* page.chunks;
    }
    const stored = (await post<Turn[]>({ action: "history", id }, signal)).find((it) => it.id === id);
    if (current === turn) {
      current = undefined;
      storage?.removeItem(url);
    }
    if (!stored && turn === cancelled) return yield { type: "finish", messageMetadata: { cut: "stopped" } };
    yield* [RESET, ...(stored?.answer ?? FAILED)];
    if (!stored) yield { type: "error", errorText: page.error ?? "the question was not sent" };
  }

  const transport: ai.ChatTransport<Message> = {
    resumeStreamIsReplay: true,
    reconnectToStream: async ({ abortSignal }) => (current ? readable(follow(current, abortSignal)) : null),
    sendMessages: async ({ trigger, messageId, messages, abortSignal }) => {
      const { id, role, parts } = messages.at(-1)!;
      if (trigger !== "submit-message" || messageId || role !== "user" || !parts.every((it) => it.type === "text")) {
        throw new Error("cannot send the message: only new questions with text are supported");
      }
      const turn = (current = { id, question: parts.map(({ text }) => text).join("\n") });
      storage?.setItem(url, JSON.stringify(turn));
      await (sent = post({ action: "ask", ...turn }, abortSignal));
      return readable(follow(turn, abortSignal));
    },
  };
  const cancel = async (): Promise<void> => {
    if (current === cancelled) return;
    const turn = (cancelled = current);
    // A cancellation must not overtake its question.
    await Promise.allSettled([sent]);
    if (turn) await post({ action: "stop", id: turn.id });
  };
  const messages = await messagesOf(turns);
  return { id: url, messages: current ? messages.slice(0, -1) : messages, transport, resume: true, cancel };
}

// Shared by the three parts

async function messagesOf(turns: Turn[]): Promise<Message[]> {
  const messages: Message[] = [];
  for (const turn of turns) {
    const index = messages.push({ id: turn.id, role: "user", parts: [{ type: "text", text: turn.question }] });
    const stream = readable([startOf(turn), ...(turn.answer ?? FAILED)].values());
    for await (const grown of ai.readUIMessageStream<Message>({ stream })) messages[index] = grown;
  }
  return messages;
}

function startOf({ id }: Turn): Chunk {
  return { type: "start", messageId: `${id}-answer` };
}

function readable<T>(chunks: Iterator<T> | AsyncIterator<T>): ReadableStream<T> {
  return new ReadableStream({
    async pull(controller) {
      const { done, value } = await chunks.next();
      if (done) controller.close();
      else controller.enqueue(value);
    },
  });
}

function isQuestion(value: unknown): boolean {
  return typeof value === "string" && value.trim() !== "";
}

// Names the invocation of a question for the ingress.
function questionOf(chat: Chat, id: string): object {
  return { target: "idempotentInvocation", ...chat, handler: "ask", idempotencyKey: id };
}

function scopeOf({ scope }: Chat): string {
  return scope ? `/scope/${encodeURIComponent(scope)}` : "";
}

function streamOf({ service, key }: Chat, id: string): string {
  return [service, key, id].map(encodeURIComponent).join("/");
}

function streamUrl(chat: Chat, id: string): string {
  return `/api/v1${scopeOf(chat)}/streams/${streamOf(chat, id)}`;
}

function ingress(method: string, path: string, body?: unknown, headers: object = {}): Promise<Response> {
  const { ABIDE_INGRESS_URL: origin = "http://localhost:8080", ABIDE_TOKEN: token } = process.env;
  return exchange(method, origin + path, body, { ...headers, ...(token && { authorization: `Bearer ${token}` }) });
}

// Returns a complete response. A connection that fails or times out becomes a 502, as behind a proxy.
async function exchange(method: string, url: string, body: unknown, headers: object, signal?: AbortSignal): Promise<Response> {
  const timeout = AbortSignal.timeout(TIMEOUT_MS);
  try {
    const response = await fetch(url, {
      method,
      headers: { "content-type": "application/json", ...headers },
      body: JSON.stringify(body),
      signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    });
    return new Response((await response.text()) || null, response);
  } catch (error) {
    return Response.json({ message: String(error) }, { status: 502 });
  }
}

function isTemporary({ status }: Response): boolean {
  return [429, 502, 503, 504].includes(status);
}

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
