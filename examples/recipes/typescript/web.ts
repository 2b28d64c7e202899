// Stands in for your web framework and its login. It serves page.tsx and route.ts, and trusts the tenant and the user in
// the URL, so it listens only on this machine.
import { createServer, type IncomingMessage } from "node:http";
import { text } from "node:stream/consumers";
import { buildSync } from "esbuild";
import { route } from "./route.ts";

const port = Number(process.env.CHAT_PORT ?? 3000);
const entryPoints = [`${import.meta.dirname}/page.tsx`];
const [script] = buildSync({ entryPoints, bundle: true, minify: true, format: "esm", write: false }).outputFiles;

const html = (tenant: string): string => `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>Chat of ${tenant}</title>
<style>
  body { font: 16px/1.5 system-ui, sans-serif; max-width: 40em; margin: 2em auto; padding: 0 1em; }
  input, button { font: inherit; margin-right: 0.5em; }
  p, output { display: block; white-space: pre-wrap; }
  .user { font-weight: bold; }
  main:empty::before { content: "Waiting for the service…"; }
</style>
<nav>Tenants: <a href="/acme/ada">acme</a> <a href="/globex/ada">globex</a></nav>
<h1>Chat of ${tenant}</h1>
<main></main>
<script>onerror = (message) => (document.querySelector("main").textContent = message)</script>
<script type="module" src="/page.js"></script>`;

async function respond(incoming: IncomingMessage): Promise<Response> {
  const url = new URL(incoming.url!, `http://localhost:${port}`);
  if (url.pathname === "/page.js") return new Response(script.text, { headers: { "content-type": "text/javascript" } });
  const [, tenant, user, chat] = /^\/(acme|globex)\/([\w-]+)(\/chat)?$/.exec(url.pathname) ?? [];
  if (!tenant) return new Response(null, { status: 302, headers: { location: "/acme/ada" } });
  if (!chat) return new Response(html(tenant), { headers: { "content-type": "text/html" } });
  const headers = { "content-type": incoming.headers["content-type"] ?? "" };
  return route(new Request(url, { method: "POST", headers, body: await text(incoming) }), { tenant, user });
}

createServer(async (incoming, outgoing) => {
  const response = await respond(incoming).catch((error) => new Response(String(error), { status: 500 }));
  outgoing.writeHead(response.status, Object.fromEntries(response.headers)).end(await response.text());
}).listen(port, "127.0.0.1", () => console.log(`the chat is at http://localhost:${port}`));
