// Run with `abide test --repeat-steps --skip-sleeps -- npm test`.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { before, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { connect, rpc } from "@restatedev/restate-sdk-clients";
import type { UIMessageChunk } from "ai";
import { agent } from "./agent.ts";
import { order } from "./approval.ts";
import { checkout } from "./compensation.ts";
import { chatRoute } from "./durable-chat.ts";
import { cancel, enqueue, result } from "./enqueue.ts";
import { campaign } from "./fan-out.ts";
import { providers } from "./providers.ts";
import { billing } from "./retries.ts";
import { cart } from "./state.ts";
import { contracts } from "./webhook.ts";

const url = process.env.ABIDE_INGRESS_URL;
assert.ok(url, "run the tests with `abide test`");
const ingress = connect({ url });
const { effects } = ingress.serviceClient(providers);

function assertFails(status: number, call: PromiseLike<unknown>): Promise<void> {
  return assert.rejects(Promise.resolve(call), { status });
}

test("a cart keeps concurrent additions, and shares none with other keys", async () => {
  const ada = ingress.objectClient(cart, "ada");
  await Promise.all(["cup", "pot", "tea"].map((item) => ada.add(item)));
  assert.deepEqual((await ada.items()).sort(), ["cup", "pot", "tea"]);
  assert.deepEqual(await ingress.objectClient(cart, "bob").items(), []);
  await ada.clear();
  assert.deepEqual(await ada.items(), []);
});

for (const [approved, decision, shipped] of [
  [true, "approved", ["ship approved-street"]],
  [false, "rejected", []],
] as const) {
  test(`the first answer decides that an order is ${decision}`, async () => {
    const client = ingress.workflowClient(order, decision);
    assert.equal(await client.status(), "undecided");
    const code = "early";
    await assertFails(404, client.decide({ code, approved }));
    // The test stores a code and answers before the run, so that it does not race with the shortened timeout.
    execFileSync("abide", ["state", "set", "Order", decision, "code", JSON.stringify(code)]);
    await client.decide({ code, approved });
    await assertFails(409, client.decide({ code, approved: !approved }));
    await client.workflowSubmit(`${decision}-street`);
    assert.equal(await client.workflowAttach(), decision);
    const [mail, ...others] = await effects(decision);
    assert.ok(mail.startsWith(`mail please approve ${decision}`));
    assert.deepEqual(others, shipped);
  });
}

test("an order without an answer expires, and refuses a late one", async () => {
  const client = ingress.workflowClient(order, "late");
  await client.workflowSubmit("late-street");
  assert.equal(await client.workflowAttach(), "expired");
  const [mail] = await effects("approve late");
  const code = mail.split(" ").at(-1)!;
  await assertFails(409, client.decide({ code, approved: true }));
  assert.equal(await client.status(), "expired");
  assert.deepEqual(await effects("late"), [mail]);
});

test("a webhook completes a contract", async () => {
  const signed = ingress.serviceClient(contracts).sign("lease");
  let requests: string[];
  while ((requests = await effects("sign lease")).length === 0) await setTimeout(50);
  await ingress.resolveAwakeable(requests[0].split(" ")[2], "Ada");
  assert.equal(await signed, "lease was signed by Ada");
  assert.deepEqual(await effects("sign lease"), requests);
});

test("a purchase undoes what has happened, in reverse order", async () => {
  const { buy } = ingress.serviceClient(checkout);
  await buy({ item: "tea_a1", card: "visa_a1", address: "home_a1" });
  assert.deepEqual(await effects("_a1"), ["reserve tea_a1", "charge visa_a1", "ship home_a1"]);
  await assertFails(422, buy({ item: "tea_a2", card: "visa_a2", address: "nowhere" }));
  assert.deepEqual(await effects("_a2"), ["reserve tea_a2", "charge visa_a2", "refund visa_a2", "release tea_a2"]);
  await assertFails(402, buy({ item: "tea_a3", card: "declined_a3", address: "home_a3" }));
  assert.deepEqual(await effects("_a3"), ["reserve tea_a3", "release tea_a3"]);
});

test("a payment is retried, and a lasting failure leads to an invoice", async () => {
  const { collect } = ingress.serviceClient(billing);
  assert.equal(await collect("flaky_b"), "paid");
  assert.equal(await collect("offline_b"), "invoiced");
  assert.equal(await collect("declined_b"), "invoiced");
  assert.deepEqual(await effects("_b"), ["charge flaky_b", "mail invoice for offline_b", "mail invoice for declined_b"]);
  await assertFails(400, collect(""));
});

test("a campaign ships each parcel once, and reports the failures", async () => {
  const { launch } = ingress.serviceClient(campaign);
  const houses = Array.from({ length: 12 }, (_, number) => `house-${number}`);
  assert.deepEqual(await launch(["nowhere-1", ...houses, "nowhere-2"]), ["nowhere-1", "nowhere-2"]);
  assert.deepEqual((await effects("house-")).sort(), houses.map((house) => `ship ${house}`).sort());
  assert.deepEqual(await launch([]), []);
});

test("a task is enqueued once, and can be awaited or cancelled", async () => {
  const task = await enqueue("sales");
  assert.equal(await enqueue("sales"), task);
  assert.equal(await (await result(task)).json(), "sales.pdf");
  const delayed = await enqueue("costs", 1);
  assert.equal(await (await result(delayed)).json(), "costs.pdf");
  const unwanted = await enqueue("endless", 3600);
  assert.deepEqual((await (await cancel(unwanted)).json()).succeeded, [unwanted]);
  assert.equal((await result(unwanted)).ok, false);
});

test("the result of a restarted task is that of its successor", async () => {
  const { invocationId: task } = await ingress.serviceSendClient(checkout).buy({ item: "", card: "", address: "" });
  assert.equal((await result(task)).headers.get("x-restate-id"), task);
  const restart = `${process.env.ABIDE_ADMIN_URL}/invocations/${task}/restart-as-new`;
  const { new_invocation_id: successor } = await (await fetch(restart, { method: "PATCH" })).json();
  assert.equal((await result(task)).headers.get("x-restate-id"), successor);
});

before(async () => {
  const settings = { method: "PATCH", headers: { "content-type": "application/json" }, body: '{"streams": true}' };
  assert.ok((await fetch(`${process.env.ABIDE_ADMIN_URL}/services/Agent`, settings)).ok);
});

test("the tokens of an agent's last attempt are its answer", async () => {
  const text = await ingress.objectClient(agent, "live").ask("What is the stock of cups?", rpc.opts({ idempotencyKey: "first" }));
  assert.equal(text, "We have 7 cups in stock.");
  const chunks: UIMessageChunk[] = await (await fetch(`${url}/api/v1/streams/Agent/live/first`)).json();
  const draft = chunks.slice(chunks.findLastIndex(({ type }) => type === "reset-step"));
  const toolChunks = draft.map(({ type }) => type).filter((type) => type.startsWith("tool"));
  assert.deepEqual(toolChunks, ["tool-input-available", "tool-output-available"]);
  assert.equal(draft.map((chunk) => (chunk.type === "text-delta" ? chunk.delta : "")).join(""), text);
});

test("the model learns that a tool has failed", async () => {
  assert.equal(await ingress.objectClient(agent, "tool").ask("What is the stock of unicorns?"), "We have no such item.");
});

test("the route rejects requests that could leave their chat", async () => {
  const statusOf = async (body: unknown, key = "ada", type = "application/json"): Promise<number> => {
    const request = new Request(url, { method: "POST", headers: { "content-type": type }, body: JSON.stringify(body) });
    return (await chatRoute(request, { service: "Agent", key })).status;
  };
  assert.equal(await statusOf({ action: "history" }, "张/a"), 200);
  assert.equal(await statusOf({ action: "history" }, ".."), 400);
  assert.equal(await statusOf({ action: "history" }, "ada", "text/plain"), 400);
  for (const body of [null, { action: "../bob/history" }, { action: "read", id: "..", offset: "-1" }, { action: "ask", id: "a" }]) {
    assert.equal(await statusOf(body), 400);
  }
});

test("a chat needs at most 30 lines around its reusable file", () => {
  const lines = ["agent.ts", "route.ts", "page.tsx"].flatMap((file) => readFileSync(file, "utf8").trimEnd().split("\n"));
  assert.ok(lines.length <= 30, `${lines.length} lines`);
});

test("an agent reads only the end of a long history", async () => {
  const { ask } = ingress.objectClient(agent, "long");
  for (let count = 0; count < 10; count++) await ask("Count to 1");
  await ask("What is the stock of pots?");
  // Nine turns with two messages, one with a tool and four messages, and this question.
  assert.equal(await ask("How much do you remember?"), "I have read 23 of our messages.");
});
