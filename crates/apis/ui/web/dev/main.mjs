// Serves the sources, and reloads the browser on every change.
//
//   npm run dev -- [--port N] [--prefix PATH] [--target URL | --sample typical|empty|large]
import { parseArgs } from "node:util";
import { serve } from "./server.mjs";

const type = "string";
const { values } = parseArgs({
    options: { port: { type, default: "5173" }, prefix: { type }, target: { type }, sample: { type } },
});
values.target ??= await (await import("./sample.mjs")).startSample(values.sample);
console.log(`${(await serve(values)).origin}/ui/ (${values.target})`);
