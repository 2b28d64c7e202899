// The development server: the sources with reload, and the API of a node.
import { watch } from "node:fs";
import http from "node:http";
import { fileURLToPath } from "node:url";
import { bundle } from "./bundle.mjs";

/** Passes a request on to a node and streams its response back. */
function proxy(target, request, response) {
    const url = new URL(request.url, target);
    const passed = http.request(
        url,
        { method: request.method, headers: { ...request.headers, host: url.host } },
        (answer) => {
            response.writeHead(answer.statusCode, answer.headers);
            answer.pipe(response);
        },
    );
    passed.on("error", () => response.destroy());
    response.on("close", () => passed.destroy());
    request.pipe(passed);
}

/** Permits calls to the ingress of a node, as the node does. */
async function permitIngress(policy, target) {
    const version = await fetch(new URL("/version", target)).then((response) => response.json());
    return policy.replace("connect-src 'self'", `$& ${new URL(version.ingress_endpoint).origin}`);
}

/** `target` is the admin address of a node. With `prefix`, it is served below that path, as by a proxy. */
export async function serve({ target, port = 0, prefix = "" }) {
    let built = bundle({ dev: true });
    const tabs = new Set();
    const watcher = watch(fileURLToPath(new URL("../src", import.meta.url)), { recursive: true }, () => {
        built = bundle({ dev: true });
        built.then(
            () => tabs.forEach((tab) => tab.write("data: changed\n\n")),
            () => {},
        );
    });
    const server = http.createServer(async (request, response) => {
        if (!request.url.startsWith(prefix)) return response.writeHead(404).end();
        request.url = request.url.slice(prefix.length);
        const path = request.url.split("?")[0];
        if (path === "/" || path === "/ui") {
            response.writeHead(307, { location: `${prefix}/ui/` }).end();
        } else if (path === "/ui/.changes") {
            response.writeHead(200, { "content-type": "text/event-stream" });
            tabs.add(response);
            response.on("close", () => tabs.delete(response));
        } else if (path.startsWith("/ui/")) {
            try {
                const { html, policy } = await built;
                response.writeHead(200, {
                    "content-type": "text/html; charset=utf-8",
                    "content-security-policy": await permitIngress(policy, target).catch(() => policy),
                    "cache-control": "no-store",
                });
                response.end(html);
            } catch (error) {
                response.writeHead(500, { "content-type": "text/plain" }).end(error.message);
            }
        } else {
            proxy(target, request, response);
        }
    });
    server.on("close", () => watcher.close());
    await new Promise((resolve) => server.listen(Number(port), "127.0.0.1", resolve));
    const close = () => server.close().closeAllConnections();
    return { origin: `http://127.0.0.1:${server.address().port}${prefix}`, close };
}
