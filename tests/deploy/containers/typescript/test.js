// Tests a service with the test harness of the TypeScript SDK, and Abide as the server.

import assert from "node:assert/strict";
import { test } from "node:test";

import * as restate from "@restatedev/restate-sdk";
import * as clients from "@restatedev/restate-sdk-clients";
import { RestateTestEnvironment } from "@restatedev/restate-sdk-testcontainers";
import { GenericContainer } from "testcontainers";

const image = process.env.ABIDE_IMAGE ?? "abide:0.9.0-dev";

let attempts = 0;

const counter = restate.object({
  name: "counter",
  handlers: {
    add: async (ctx, amount) => {
      const total = ((await ctx.get("total")) ?? 0) + amount;
      ctx.set("total", total);
      return total;
    },
    addLater: async (ctx, amount) => {
      attempts += 1;
      await ctx.sleep(1);
      const total = ((await ctx.get("total")) ?? 0) + amount;
      ctx.set("total", total);
      return total;
    },
    fail: async () => {
      throw new Error("always");
    },
  },
});

async function start(options, variables = {}) {
  const container = () => new GenericContainer(image).withEnvironment(variables);
  return RestateTestEnvironment.start({ services: [counter], container, ...options });
}

test("calls a service and reads its state", async () => {
  const environment = await start();
  try {
    const client = clients.connect({ url: environment.baseUrl() }).objectClient(counter, "a");
    assert.equal(await client.add(2), 2);
    assert.equal(await client.add(3), 5);
    const state = environment.stateOf(counter, "a");
    assert.equal(await state.get("total"), 5);
    await state.set("total", 40);
    assert.equal(await client.add(2), 42);
  } finally {
    await environment.stop();
  }
});

test("the settings of the harness apply", async () => {
  // What `alwaysReplay` and `disableRetries` set for the default image.
  const environment = await start(
    {},
    {
      RESTATE_WORKER__INVOKER__INACTIVITY_TIMEOUT: "0s",
      RESTATE_DEFAULT_RETRY_POLICY__MAX_ATTEMPTS: "1",
      RESTATE_DEFAULT_RETRY_POLICY__ON_MAX_ATTEMPTS: "kill",
    },
  );
  try {
    const client = clients.connect({ url: environment.baseUrl() }).objectClient(counter, "a");
    attempts = 0;
    assert.equal(await client.addLater(2), 2);
    assert.ok(attempts > 1, "the handler was not replayed");
    await assert.rejects(client.fail());
  } finally {
    await environment.stop();
  }
});
