// Serves the TypeScript recipes, and wraps each `ctx.run` so that a test can fail it. `shop.rs` describes the faults.
import { readFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";

type Action = () => unknown;
type Options = { initialRetryInterval?: number };

const recipes = new URL("../../../../../../examples/recipes/typescript", import.meta.url);
const sdk = `${recipes}/node_modules/@restatedev/restate-sdk/dist`;
await import(`${recipes}/polyfill.ts`);
const { TerminalError } = await import(`${sdk}/index.js`);
const { ContextImpl } = await import(`${sdk}/context_impl.js`);

function faultOf(step: string): string | undefined {
  return JSON.parse(readFileSync(`${process.env.TMPDIR}/faults.json`, "utf8"))[step];
}

async function execute(step: string, action: Action): Promise<unknown> {
  const fault = faultOf(step);
  console.log("step", step);
  if (fault === "Refused") throw new TerminalError("the provider has refused");
  const result = await action();
  if (fault === "FailsAfterEffect" || fault === "Unanswered") console.log("lost", step);
  if (fault === "FailsAfterEffect") throw new TerminalError("the provider has sent an invalid response");
  if (fault === "Unanswered") throw new Error("the provider does not answer");
  while (faultOf(step) === "Held") await setTimeout(20);
  return result;
}

const namesByAttempt = new WeakMap<object, string[]>();
const run = ContextImpl.prototype.run;
ContextImpl.prototype.run = function (this: object, name: string, action: Action, options?: Options): unknown {
  const names = [...(namesByAttempt.get(this) ?? []), name];
  namesByAttempt.set(this, names);
  const step = `${name} ${names.filter((other) => other === name).length}`;
  const withShortWaits = options?.initialRetryInterval ? { ...options, initialRetryInterval: 10 } : options;
  return run.call(this, name, () => execute(step, action), withShortWaits);
};

await import(`${recipes}/serve.ts`);
