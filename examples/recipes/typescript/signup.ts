import * as restate from "@restatedev/restate-sdk";
import { z } from "zod";
import { parcel } from "./fan-out.ts";
import { sendMail } from "./providers.ts";

const input = restate.serde.schema(z.object({ email: z.email(), address: z.string() }));

export const signup = restate.service({
  name: "Signup",
  handlers: {
    welcome: restate.createServiceHandler({ input }, async (ctx: restate.Context, user): Promise<void> => {
      ctx.console.info(`signup from ${ctx.request().headers.get("x-source")}`);
      const id = ctx.rand.uuidv4();
      await restate.RestatePromise.all([
        ctx.run("greet", () => sendMail(`${id}-user`, `welcome ${user.email}`)),
        ctx.run("tell sales", () => sendMail(`${id}-sales`, `new user ${user.email}`)),
      ]);
      await ctx.sleep({ seconds: 1 });
      await ctx.serviceClient(parcel).deliver(user.address);
    }),
  },
});
