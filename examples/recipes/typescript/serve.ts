// Serves all recipes.
import "./polyfill.ts";
import * as restate from "@restatedev/restate-sdk";
import { agent } from "./agent.ts";
import { order } from "./approval.ts";
import { checkout } from "./compensation.ts";
import { ledger } from "./database.ts";
import { campaign, parcel } from "./fan-out.ts";
import { providers } from "./providers.ts";
import { billing } from "./retries.ts";
import { cart } from "./state.ts";
import { contracts } from "./webhook.ts";

restate.serve({
  services: [cart, order, contracts, checkout, billing, campaign, parcel, agent, ledger, providers],
  port: Number(process.env.PORT ?? 9080),
});
