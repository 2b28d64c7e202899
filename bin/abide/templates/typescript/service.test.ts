import assert from "node:assert/strict";
import { test } from "node:test";

const ingress = process.env.ABIDE_INGRESS_URL;
assert(ingress, "run the tests with `abide test -- npm test`");

/** Calls `Service/handler` or `Service/key/handler`, and returns the result. */
async function call<T>(target: string, input: unknown): Promise<T> {
  const response = await fetch(`${ingress}/${target}`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify(input),
  });
  const text = await response.text();
  assert(response.ok, `${target} failed: ${text}`);
  return text === "" ? (undefined as T) : JSON.parse(text);
}

test("a greeting has the name and a ticket", async () => {
  assert.match(await call<string>("Greeter/greet", "Ada"), /^Hello Ada, your ticket is \d+\.$/);
});
