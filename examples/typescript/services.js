// Three small services written with the official TypeScript SDK: a plain service, a virtual object and a workflow. Types
// are in comments, so that Node.js can run this file without a build.
import * as restate from "@restatedev/restate-sdk";
import { serve } from "./serve.ts";

const PAUSE_MS = Number(process.env.PAUSE_MS ?? 2000);

// A service: its handlers have no key and run concurrently.
const greeter = restate.service({
  name: "Greeter",
  handlers: {
    /** @param {restate.Context} ctx @param {string} name */
    greet: async (ctx, name) => `Hello ${name}!`,

    // Runs three steps with a pause after each. If a process is killed in between, completed steps do not run again,
    // because their results are in the journal.
    /** @param {restate.Context} ctx @param {string} order */
    steps: async (ctx, order) => {
      const done = [];
      for (const step of ["reserve", "charge", "ship"]) {
        done.push(await ctx.run(step, () => perform(step, order)));
        await ctx.sleep(PAUSE_MS);
      }
      return `${order}: ${done.join(", ")}`;
    },
  },
});

// Stands for a side effect that must not happen twice.
function perform(step, order) {
  console.log(`${step} ${order}`);
  return `${step} done`;
}

// A virtual object: each key has its own state and one writer at a time.
const counter = restate.object({
  name: "Counter",
  handlers: {
    /** @param {restate.ObjectContext} ctx @param {number} amount */
    add: async (ctx, amount) => {
      const count = ((await ctx.get("count")) ?? 0) + amount;
      ctx.set("count", count);
      return count;
    },

    // A shared handler reads the state while other handlers run for the same key.
    get: restate.handlers.object.shared(
      /** @param {restate.ObjectSharedContext} ctx */
      async (ctx) => (await ctx.get("count")) ?? 0,
    ),
  },
});

// A workflow: `run` runs once for each key. Other handlers can interact with it.
const signup = restate.workflow({
  name: "Signup",
  handlers: {
    /** @param {restate.WorkflowContext} ctx @param {string} email */
    run: async (ctx, email) => {
      await ctx.run("send link", () => console.log(`sending a link to ${email}`));
      const by = await ctx.promise("confirmed");
      return `${email} signed up, confirmed by ${by}`;
    },

    /** @param {restate.WorkflowSharedContext} ctx @param {string} by */
    confirm: async (ctx, by) => {
      await ctx.promise("confirmed").resolve(by);
    },
  },
});

serve({ services: [greeter, counter, signup] });
