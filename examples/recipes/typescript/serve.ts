// Serves all recipes.
import "./polyfill.ts";
import { agent } from "./agent.ts";
import { alerts } from "./alerts.ts";
import { order } from "./approval.ts";
import { checkout } from "./compensation.ts";
import { ledger } from "./database.ts";
import { preview } from "./debounce.ts";
import { album } from "./events.ts";
import { renewals } from "./failures.ts";
import { campaign, parcel } from "./fan-out.ts";
import { book } from "./progress.ts";
import { providers } from "./providers.ts";
import { mailer } from "./rate-limit.ts";
import { billing } from "./retries.ts";
import { serve } from "./server.ts";
import { signup } from "./signup.ts";
import { cart } from "./state.ts";
import { reports } from "./tasks.ts";
import { timeouts } from "./timeouts.ts";
import { contracts } from "./webhook.ts";

serve({
  services: [
    signup, reports, book, timeouts, mailer, renewals, alerts, preview, album,
    cart, order, contracts, checkout, billing, campaign, parcel, agent, ledger, providers,
  ],
});
