// Follows the stream at a path with the protocol's own client, and prints each message and then `closed`.
import { stream } from "@durable-streams/client";
import { balance } from "./balancer.js";

const [path, live] = process.argv.slice(2);
const url = `${await balance()}/api/v1/streams/${path}`;
let [offset, isClosed] = ["-1", false];
while (!isClosed) {
  const response = await stream({ url, offset, live });
  response.subscribeJson((batch) => {
    for (const message of batch.items) console.log(JSON.stringify(message));
    [offset, isClosed] = [batch.offset, batch.streamClosed];
  });
  // The client does not reconnect if a node dies in the middle of a response. See docs/reference/streams.md, "Clients".
  await response.closed.catch((error) => {
    if (error.message !== "terminated") throw error;
  });
}
console.log("closed");
process.exit();
