import * as restate from "@restatedev/restate-sdk";
import { serve } from "./serve.ts";

const greeter = restate.service({
  name: "Greeter",
  handlers: {
    greet: async (ctx: restate.Context, name: string): Promise<string> => {
      // Put side effects into steps. Once the result of a step is stored, the step never runs again.
      const ticket = await ctx.run("draw a ticket", () => Math.floor(Math.random() * 1000));
      // Kill this process during the sleep: the handler continues with the same ticket.
      await ctx.sleep({ seconds: 1 });
      return `Hello ${name}, your ticket is ${ticket}.`;
    },
  },
});

serve({ services: [greeter] });
