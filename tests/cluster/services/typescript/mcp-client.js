// Calls tools of `abide mcp` with the official client, for `tests/it/abide.rs`.
//
// Usage: node mcp-client.js PROGRAM MODE CALLS OPTIONS...
//
// MODE is `legacy` for versions with a handshake, or the version to use. CALLS is a list of names with arguments in JSON.
// Prints the names of all tools and the results.
import { Client } from "@modelcontextprotocol/client";
import { StdioClientTransport } from "@modelcontextprotocol/client/stdio";

const [program, mode, calls, ...options] = process.argv.slice(2);
const client = new Client(
    { name: "test", version: "1.0.0" },
    { versionNegotiation: { mode: mode === "legacy" ? mode : { pin: mode } } },
);
await client.connect(new StdioClientTransport({ command: program, args: ["mcp", ...options], env: process.env }));
const { tools } = await client.listTools();
const results = [];
for (const [name, args] of JSON.parse(calls)) {
    const { content, isError } = await client.callTool({ name, arguments: args });
    results.push({ text: content[0].text, notes: content.slice(1).map((part) => part.text), isError });
}
console.log(JSON.stringify({ tools: tools.map((tool) => tool.name), results }));
await client.close();
