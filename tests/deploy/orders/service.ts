// The application that the tests of the guide deploy. `build` selects its edits; without any, it knows nothing of versions.
//
// Each step appends `KEY STEP` to the file in the variable EFFECTS. An order returns the names of its steps before the wait.
import { appendFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import * as restate from "@restatedev/restate-sdk";
import { EDITS } from "./edits.ts";
import { serve } from "./serve.ts";
import { CURRENT, version } from "./version.ts";

type Order = { needsApproval?: boolean; sleepSeconds?: number; parcels?: number };

const STEP_MILLISECONDS = 500;

function step(ctx: restate.WorkflowContext, name: string): Promise<string> {
  return ctx.run(name, async () => {
    appendFileSync(String(process.env.EFFECTS), `${ctx.key} ${name}\n`);
    await setTimeout(STEP_MILLISECONDS);
    return name;
  });
}

async function run(ctx: restate.WorkflowContext, order: Order): Promise<string> {
  const isInserted = EDITS.includes("insert") && version(ctx) >= 2;
  const isRenamed = EDITS.includes("rename") && version(ctx) >= 3;
  const isRemoved = EDITS.includes("remove") && version(ctx) >= 4;
  const steps: string[] = [];
  if (EDITS.includes("unbranched")) steps.push(await step(ctx, "audit"));
  if (!isRemoved) steps.push(await step(ctx, "reserve"));
  if (isInserted) steps.push(await step(ctx, "screen"));
  steps.push(await step(ctx, isRenamed ? "pay" : "charge"));
  if (order.needsApproval) {
    const approval = ctx.awakeable<void>();
    await ctx.promise<string>("approval").resolve(approval.id);
    await approval.promise;
  }
  if (order.sleepSeconds) await ctx.sleep({ seconds: order.sleepSeconds });
  for (let parcel = 1; parcel <= (order.parcels ?? 0); parcel++) await step(ctx, `pack${parcel}`);
  await step(ctx, "ship");
  return steps.join(" ");
}

/** Waits until the order asks for an approval, and returns the ID of its awakeable. */
async function approval(ctx: restate.WorkflowSharedContext): Promise<string> {
  return await ctx.promise<string>("approval");
}

async function approve(ctx: restate.WorkflowSharedContext): Promise<void> {
  ctx.resolveAwakeable(await approval(ctx));
}

async function track(ctx: restate.WorkflowSharedContext): Promise<string> {
  return `tracking ${ctx.key}`;
}

const order = restate.workflow({
  name: "Order",
  metadata: EDITS === "" ? {} : { "abide.version": CURRENT },
  handlers: { run, approval, approve, ...(EDITS.includes("handler") && { track }) },
});

serve({ services: [order] });
