import { serve } from "@hono/node-server";
import * as restate from "@restatedev/restate-sdk/fetch";
import { Hono } from "hono";
import { order } from "./order.ts";

const handle = restate.createEndpointHandler({ services: [order], bidirectional: true });

const app = new Hono();
app.all("/restate/*", (context) => handle(context.req.raw));
const server = serve({ fetch: app.fetch, port: Number(process.env.PORT), hostname: "127.0.0.1" });
process.on("SIGTERM", () => server.close(() => process.exit()));
