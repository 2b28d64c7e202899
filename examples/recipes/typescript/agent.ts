import * as restate from "@restatedev/restate-sdk";
import { chatObject } from "./durable-chat.ts";
import { model, stock } from "./model.ts";

export const agent = chatObject(restate, "Agent", () => ({ model, instructions: "You sell tableware.", tools: { stock } }));
