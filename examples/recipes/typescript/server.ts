import { createServer, type Http2Session } from "node:http2";
import { isIP } from "node:net";
import * as restate from "@restatedev/restate-sdk";

/** Serves handlers like `restate.serve`, but lets their running steps finish after SIGTERM. */
export function serve(options: restate.EndpointOptions): void {
  const server = createServer(restate.createEndpointHandler(options));
  const sessions = new Set<Http2Session>();
  server.on("session", (session) => {
    sessions.add(session);
    session.on("close", () => sessions.delete(session));
  });
  process.on("SIGTERM", () => {
    server.close(() => process.exit());
    // This sends GOAWAY, which asks Abide to continue each handler on another process.
    for (const session of sessions) session.close();
  });
  // Other machines can connect only if HOST is an IP address such as 0.0.0.0. Some shells set it to the machine's name.
  const host = process.env.HOST ?? "";
  server.listen(Number(process.env.PORT ?? 9080), isIP(host) ? host : "127.0.0.1");
}
