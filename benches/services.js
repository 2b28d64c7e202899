// The handlers `echo` and `steps` of abide-bench-endpoint, written with the official TypeScript SDK.
import * as restate from "@restatedev/restate-sdk";

const bench = restate.service({
  name: "Bench",
  handlers: {
    /** @param {restate.Context} ctx @param {number} number */
    echo: async (ctx, number) => number,

    /** @param {restate.Context} ctx @param {number} number */
    steps: async (ctx, number) => {
      let sum = 0;
      for (const step of [1, 2, 3]) {
        sum += await ctx.run(() => number + step);
      }
      return sum;
    },
  },
});

restate.serve({ services: [bench], port: Number(process.env.PORT) });
