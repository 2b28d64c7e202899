// The services of `tests/it/interventions/shops.rs`. Each handler does the steps in its input, which that file describes.
// The path `/changed` serves them without their bugs, and `/keyed` also turns `Service` into an object.
//
// Prints `listening on 127.0.0.1:PORT`, and `note WHAT VALUE` for the ledger.
import * as http2 from "node:http2";

import * as restate from "@restatedev/restate-sdk";

const { json } = restate.serde;
const request = (task) => ({ service: task.service, method: "run", key: task.key ?? undefined, idempotencyKey: task.once, parameter: task, inputSerde: json, outputSerde: json });

async function callEach(ctx, tasks) {
  let failures = 0;
  for (const task of tasks) await ctx.genericCall(request(task)).catch(() => failures++);
  if (failures > 0) throw new restate.TerminalError(`${failures} failed`);
}

async function awaitWithNotice(ctx, task) {
  const call = ctx.genericCall(request(task));
  await restate.RestatePromise.race([call, ctx.sleep(1)]);
  await ctx.run("notice", () => console.log("note done notice"));
  await call;
}

function endpoint(isFixed, defineService = restate.service) {
  async function take(ctx, step, sent) {
    if (step.run) {
      const key = ctx.rand.uuidv4();
      await ctx.run(step.name ?? "work", () => {
        console.log(`note key ${step.run} ${key}`);
        if (step.bug && !isFixed) throw new (step.stuck ? Error : restate.TerminalError)("a bug in a step");
        console.log(`note done ${step.run}`);
      });
    } else if (step.calls) await restate.RestatePromise.all(step.calls.map((task) => ctx.genericCall(request(task))));
    else if (step.each) await callEach(ctx, step.each);
    else if (step.timed) await ctx.genericCall(request(step.timed)).orTimeout(step.within);
    else if (step.late) await awaitWithNotice(ctx, step.late);
    else if (step.begin) ctx.genericCall(request(step.begin));
    else if (step.send) sent.push(ctx.genericSend({ ...request(step.send), delay: step.delay }));
    else if (step.cancel) ctx.cancel(await sent.at(-1).invocationId);
    else if (step.own) await ctx.genericCall(request({ service: "Service", steps: [], owner: ctx.request()[step.own] }));
    else if (step.count) ctx.set("count", ((await ctx.get("count")) ?? 0) + 1);
    else if (step.sleep) await ctx.sleep(step.sleep);
    else if (!isFixed) throw new restate.TerminalError(step.bug === true ? "a bug in a handler" : step.bug);
  }
  async function run(ctx, task) {
    const sent = [];
    try {
      for (const step of task.steps) {
        if (step.unless) {
          if (await ctx.promise(step.unless).peek()) break;
        } else if (step.added) {
          if (isFixed) await ctx.run("added", () => console.log(`note done ${step.added}`));
        } else await take(ctx, step, sent);
      }
    } catch (error) {
      if (task.refund && error instanceof restate.TerminalError) await take(ctx, { run: task.refund, name: "refund" });
      if (error instanceof restate.TerminalError) for (const step of task.catch ?? []) await take(ctx, step, sent);
      throw error;
    }
    return "done";
  }
  const kinds = { Service: defineService, Object: restate.object, Workflow: restate.workflow };
  const resolve = (ctx, name) => ctx.promise(name).resolve(true);
  const services = Object.entries(kinds).map(([name, define]) => define({ name, handlers: name === "Workflow" ? { run, resolve } : { run } }));
  const pausing = { retryPolicy: { maxAttempts: 1, onMaxAttempts: "pause" } };
  services.push(restate.service({ name: "Pausing", handlers: { run }, options: pausing }));
  services.push(restate.object({ name: "PausingObject", handlers: { run }, options: pausing }));
  const report = (ctx, input) => ctx.run("post", () => console.log(`note report ${JSON.stringify(input)}`));
  const broken = () => Promise.reject(new restate.TerminalError("the chat is gone"));
  services.push(restate.service({ name: "Alerts", handlers: { report, broken } }));
  return restate.createEndpointHandler({ services, logger() {} });
}

const broken = endpoint(false);
const releases = { changed: endpoint(true), keyed: endpoint(true, restate.object) };
const server = http2.createServer((request, response) => (releases[request.url.split("/")[1]] ?? broken)(request, response));
server.listen(0, "127.0.0.1", () => console.log(`listening on 127.0.0.1:${server.address().port}`));
