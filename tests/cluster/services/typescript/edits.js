// The services of `tests/it/releases/checks.rs`: one application, and edits of it.
//
// `node edits.js EDIT` is a build, which serves one edit. With a file in DEPLOYED, it is production: `/live` serves the edit
// that the file names, and `/first` the original.
// Prints `listening on 127.0.0.1:PORT`, and `ran STEP ORDER` for each effect.
import * as fs from "node:fs";
import * as http from "node:http";
import * as http2 from "node:http2";

import * as restate from "@restatedev/restate-sdk";

const HOUR = 3_600_000;
const IDENTITY_KEY = "publickeyv1_w7YHemBctH5Ck2nQRQ47iBBqhNHy4FV7t2Usbye2A6f";

/** @param {string} edit */
function endpoint(edit) {
  /** @param {restate.Context} ctx @param {string} order */
  async function buy(ctx, order) {
    const step = (name) => ctx.run(name, () => console.log(`ran ${name} ${order}`));
    if (edit === "crashing") process.exit(3);
    if (edit === "inserted") await step("screen");
    if (ctx.request().headers.has("authorization")) await step("identify");
    await step("charge");
    if (order === "documented") {
      const document = { edit, text: "x".repeat(700_000) };
      ctx.serviceSendClient({ name: "Expense" }).approve(document, restate.rpc.sendOpts({ delay: HOUR }));
    }
    if (order === "bulky") {
      for (const half of ["a", "b"]) await ctx.run("attach", () => half.repeat(17 << 20));
    }
    const delay = ctx.sleep(HOUR);
    if (edit === "throwing") throw new Error("cannot read the receipt");
    await delay;
    await step("ship");
  }

  /** @param {restate.Context} ctx */
  async function approve(ctx) {
    const approval = ctx.awakeable();
    await ctx.run(() => {});
    return await approval.promise;
  }

  const options = { inactivityTimeout: 100, retryPolicy: { maxAttempts: 1, onMaxAttempts: "pause" } };
  const services = [restate.service({ name: "Order", options, handlers: { buy } })];
  if (edit !== "dropped") services.push(restate.service({ name: "Expense", options, handlers: { approve } }));
  return restate.createEndpointHandler({ services, identityKeys: edit === "signed" ? [IDENTITY_KEY] : [], logger() {} });
}

/** @param {string} file */
function production(file) {
  return (request, response) => {
    const edit = request.url.startsWith("/live") ? fs.readFileSync(file, "utf8") : "first";
    if (edit === "unavailable") response.writeHead(503).end();
    else endpoint(edit)(request, response);
  };
}

/** @param {string} edit */
function build(edit) {
  const handler = endpoint(edit);
  return (request, response) => {
    if (request.headers.authorization) throw new Error("the build has received a token");
    if (edit === "old-sdk") {
      const writeHead = response.writeHead.bind(response);
      response.writeHead = (status, headers) => writeHead(status, { ...headers, "x-restate-server": "restate-sdk-typescript/1.9.0" });
    }
    handler(request, response);
  };
}

const edit = process.argv[2];
const listener = process.env.DEPLOYED ? production(process.env.DEPLOYED) : build(edit);
const server = (edit === "http1" ? http : http2).createServer(listener);
server.listen(Number(process.env.PORT ?? 0), "127.0.0.1", () => console.log(`listening on 127.0.0.1:${server.address().port}`));
