// A load balancer for the ingresses in the variable INGRESSES. Each connection goes to the next node that accepts it.
import { once } from "node:events";
import net from "node:net";

export async function balance() {
  const ports = process.env.INGRESSES.split(",").map((url) => Number(new URL(url).port));
  let turn = 0;
  const connect = (client, tries) => {
    const node = net.connect({ port: ports[turn++ % ports.length], host: "127.0.0.1", noDelay: true });
    const refused = () => (tries < ports.length ? connect(client, tries + 1) : client.destroy());
    node.once("error", refused).once("connect", () => {
      node.off("error", refused).on("error", () => client.destroy());
      client.on("close", () => node.destroy());
      client.pipe(node).pipe(client);
    });
  };
  const server = net.createServer({ noDelay: true }, (client) => connect(client.on("error", () => {}), 1));
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  return `http://127.0.0.1:${server.address().port}`;
}
