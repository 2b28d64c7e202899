import * as restate from "@restatedev/restate-sdk";
import express from "express";
import { order } from "./order.ts";

const handle = restate.createEndpointHandler({ services: [order], bidirectional: true });

const app = express();
app.use("/restate", (request, response) => handle(request, response));
const server = app.listen(Number(process.env.PORT), "127.0.0.1");
process.on("SIGTERM", () => server.close(() => process.exit()));
