// The workflow of services.js, written with DBOS, behind a plain HTTP handler at the same path.
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { DBOS } from "@dbos-inc/dbos-sdk";

const run = DBOS.registerWorkflow(
  /** @param {number} number */
  async (number) => {
    let sum = 0;
    for (const step of [1, 2, 3]) {
      sum += await DBOS.runStep(async () => number + step, { name: "step" });
    }
    return sum;
  },
  { name: "run" },
);

// Without an exporter and a key for Conductor, DBOS connects only to its database.
DBOS.setConfig({ name: "bench", systemDatabaseUrl: process.env.DATABASE_URL, enableOTLP: false, logLevel: "error" });
await DBOS.launch();

const server = createServer(async (request, response) => {
  try {
    const [, , id] = request.url.split("/");
    const number = await json(request);
    response.end(JSON.stringify(await DBOS.withNextWorkflowID(id, () => run(number))));
  } catch (error) {
    response.statusCode = 500;
    response.end(String(error));
  }
});
server.listen(Number(process.env.PORT), "127.0.0.1");
