import { createServer, type Http2Session } from "node:http2";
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
  server.listen(Number(process.env.PORT ?? 9080));
}
