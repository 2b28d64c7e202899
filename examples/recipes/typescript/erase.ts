// Erases a customer from Abide. The arguments are the customer's ID and, if you use scopes, the scope.
import { setTimeout } from "node:timers/promises";

const ADMIN = process.env.ABIDE_ADMIN_URL ?? "http://localhost:9070";
const INGRESS = process.env.ABIDE_INGRESS_URL ?? "http://localhost:8080";
// The objects whose key is the ID of a customer.
const OBJECTS = "'Cart', 'Agent'";

type Row = Record<string, string>;

async function request(method: string, url: string, body?: object): Promise<string> {
  const headers = new Headers({ accept: "application/json", "content-type": "application/json" });
  if (process.env.ABIDE_TOKEN) headers.set("authorization", `Bearer ${process.env.ABIDE_TOKEN}`);
  const response = await fetch(url, { method, headers, body: JSON.stringify(body) });
  const text = await response.text();
  if (!response.ok) throw new Error(`cannot ${method} ${url}: ${response.status} ${text}`);
  return text;
}

async function sql(query: string): Promise<Row[]> {
  const { rows, error } = JSON.parse(await request("POST", `${ADMIN}/query`, { query }));
  if (error) throw new Error(`cannot finish a query: ${JSON.stringify(error)}`);
  return rows;
}

// Returns the matching invocations, followed by their callees and restarts at any depth.
async function findInvocations(condition: string): Promise<Row[]> {
  const found = new Map<string, Row>();
  for (;;) {
    const rows = await sql(`select id, status from sys_invocation where ${condition}`);
    const added = rows.filter(({ id }) => !found.has(id));
    if (added.length === 0) return [...found.values()];
    for (const row of added) found.set(row.id, row);
    const ids = added.map(({ id }) => `'${id}'`).join(", ");
    condition = `invoked_by_id in (${ids}) or restarted_from in (${ids})`;
  }
}

const [customer = "", scope] = process.argv.slice(2);
// Both names become part of queries.
for (const name of scope === undefined ? [customer] : [customer, scope]) {
  if (!/^\w[\w.-]*$/.test(name)) throw new Error(`invalid name '${name}': use letters, digits, '_', '.' and '-'`);
}
const inScope = scope ? `scope = '${scope}'` : "scope is null";
const hasLabel = `strpos(labels, '"customer":"${customer}"') > 0`;
const hasKey = `target_service_name in (${OBJECTS}) and target_service_key = '${customer}'`;
const isOwned = `${inScope} and service_name in (${OBJECTS}) and service_key = '${customer}'`;

const invocations = await findInvocations(`${inScope} and (${hasLabel} or ${hasKey})`);
const unfinished = invocations.filter(({ status }) => status !== "completed").map(({ id }) => id);
if (unfinished.length > 0) throw new Error(`cannot erase ${customer}: wait for or cancel ${unfinished.join(" ")}`);

// Callees go first, so that an interrupted run can still find the rest through their callers.
for (const { id } of invocations.toReversed()) await request("PATCH", `${ADMIN}/invocations/${id}/purge`);

const streams = scope ? `${INGRESS}/api/v1/scope/${scope}/streams` : `${INGRESS}/api/v1/streams`;
for (const { path } of await sql(`select path from sys_stream where ${isOwned}`)) await request("DELETE", `${streams}/${path}`);

const withState = `select distinct service_name from state where ${isOwned}`;
for (let rows = await sql(withState); rows.length > 0; rows = await sql(withState)) {
  for (const row of rows) {
    await request("POST", `${ADMIN}/services/${row.service_name}/state`, { object_key: customer, scope, new_state: {} });
  }
  // Abide applies the change after it has accepted the request.
  await setTimeout(200);
}
console.log(`erased ${customer}; purged invocations: ${invocations.length}`);
