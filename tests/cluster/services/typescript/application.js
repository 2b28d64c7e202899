// The application of `src/application.rs`: 30 services of 4 handlers, with 145 kB of JSON schemas.
//
// Serves release N at `/N`. Each release changes one handler, and all handlers return the number of their release.
// At `/N/BYTES`, the changed handler also has a description of that size.
//
// Prints `listening on 127.0.0.1:PORT`.
import * as http2 from "node:http2";

import * as restate from "@restatedev/restate-sdk";

const SERVICES = 30;
const HANDLERS = 4;
const numbers = (count) => [...Array(count).keys()];

function payload(name) {
  const fields = numbers(8).map((field) => `${name}Field${field}`);
  const properties = Object.fromEntries(fields.map((field) => [field, { type: "string", minLength: 1 }]));
  return { contentType: "application/json", jsonSchema: { type: "object", properties, required: fields } };
}

// The SDK would need seconds to define thousands of releases, so the manifest is written here.
function manifest(release, descriptionBytes) {
  const describe = (service, handler) => {
    const count = SERVICES * HANDLERS;
    const age = (release + count - (service * HANDLERS + handler)) % count;
    const input = payload(`i${service}${handler}`);
    input.jsonSchema.title = `release ${Math.max(release - age, 0)}`;
    const documentation = age === 0 && descriptionBytes > 0 ? "x".repeat(descriptionBytes) : undefined;
    return { name: `handle${handler}`, documentation, input, output: payload(`o${service}${handler}`) };
  };
  const services = numbers(SERVICES).map((service) => ({
    name: `Service${service}`,
    ty: "SERVICE",
    handlers: numbers(HANDLERS).map((handler) => describe(service, handler)),
  }));
  return { protocolMode: "BIDI_STREAM", minProtocolVersion: 5, maxProtocolVersion: 6, services };
}

// With the input "wait", a handler first sleeps until it is cancelled. That entry pins it to its deployment.
async function handle(ctx, input) {
  if (input === "wait") await ctx.sleep({ days: 1 }).catch(() => {});
  return Number(ctx.request().attemptHeaders.get("x-release"));
}

const handlers = () => Object.fromEntries(numbers(HANDLERS).map((handler) => [`handle${handler}`, handle]));
const services = numbers(SERVICES).map((service) => restate.service({ name: `Service${service}`, handlers: handlers() }));
const invoke = restate.createEndpointHandler({ services });

const server = http2.createServer((request, response) => {
  const [, release, descriptionBytes] = request.url.split("/");
  if (request.method === "GET") {
    response.setHeader("content-type", "application/vnd.restate.endpointmanifest.v3+json");
    response.end(JSON.stringify(manifest(Number(release), Number(descriptionBytes))));
  } else {
    request.headers["x-release"] = release;
    invoke(request, response);
  }
});
server.listen(0, "127.0.0.1", () => console.log(`listening on 127.0.0.1:${server.address().port}`));
