// Compares each kind of tool in a durable chat with the same tool in plain `streamText`.
import "./polyfill.ts";
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { after, before, test } from "node:test";
import * as restate from "@restatedev/restate-sdk";
import { connect } from "@restatedev/restate-sdk-clients";
import * as ai from "ai";
import { z } from "zod";
import { chatObject } from "./durable-chat.ts";
import { model } from "./model.ts";

const inputSchema = z.object({ item: z.string() });
const prompt = "What is the stock of cups?";
const events: string[] = [];

async function* search(): AsyncGenerator<string> {
  events.push("search");
  yield "searching";
  yield "7 cups";
}

const kinds: Record<string, ai.Tool> = {
  generator: ai.tool({ inputSchema, execute: search }),
  dynamic: ai.dynamicTool({ inputSchema, execute: search }),
  hook: ai.tool({ inputSchema, execute: search, onInputAvailable: () => void events.push("input") }),
  transform: ai.tool({ inputSchema: inputSchema.transform(({ item }) => `7 ${item}`), execute: (text) => text }),
  context: ai.tool({
    inputSchema,
    contextSchema: z.object({ count: z.number().default(7) }),
    execute: ({ item }, { context }) => `${context.count} ${item}`,
  }),
  timeout: ai.tool({ inputSchema, execute: (_, { abortSignal }) => once(abortSignal!, "abort").then(() => "7 cups") }),
};

const settingsOf = ({ key }: { key: string }) => ({
  model,
  tools: { stock: kinds[key] },
  toolsContext: { stock: {} } as never,
  timeout: key === "timeout" ? { toolMs: 100 } : undefined,
  onToolExecutionStart: () => void events.push("start"),
  onToolExecutionEnd: () => void events.push("end"),
});
const chat = chatObject(restate, "Tools", settingsOf);
const server = createServer(restate.createEndpointHandler({ services: [chat], logger: () => {} }));

async function admin(method: string, path: string, body: object): Promise<void> {
  const request = { method, headers: { "content-type": "application/json" }, body: JSON.stringify(body) };
  const response = await fetch(`${process.env.ABIDE_ADMIN_URL}/${path}`, request);
  assert.ok(response.ok, await response.text());
}

before(async () => {
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = server.address() as AddressInfo;
  await admin("POST", "deployments", { uri: `http://127.0.0.1:${port}`, use_http_11: true });
  await admin("PATCH", "services/Tools", { streams: true });
});
after(() => server.close().closeAllConnections());

for (const key of Object.keys(kinds)) {
  test(`a tool runs as in streamText: ${key}`, async () => {
    const plain = await ai.streamText({ ...settingsOf({ key }), prompt, stopWhen: ai.isStepCount(2) }).text;
    const expected = events.splice(0);
    const client = connect({ url: process.env.ABIDE_INGRESS_URL! }).objectClient(chat, key);
    assert.equal(plain, "We have 7 cups.");
    assert.equal(await client.ask(prompt), plain);
    assert.deepEqual(events.splice(0), expected);
    assert.doesNotMatch(JSON.stringify(await client.history(undefined)), /searching/);
  });
}
