// Sends the rows of the table `outbox` to Abide. Several copies can run at once.
import { setTimeout } from "node:timers/promises";
import pg from "pg";

const INGRESS = process.env.ABIDE_INGRESS_URL ?? "http://localhost:8080";

type Row = { id: string; target: string; input: string | null };

// Returns the error, if there is one.
async function send({ id, target, input }: Row): Promise<string | undefined> {
  // The key makes a second send of the same row harmless.
  const headers = new Headers({ "idempotency-key": id });
  if (input !== null) headers.set("content-type", "application/json");
  if (process.env.ABIDE_TOKEN) headers.set("authorization", `Bearer ${process.env.ABIDE_TOKEN}`);
  const request = { method: "POST", headers, body: input, signal: AbortSignal.timeout(30_000) };
  try {
    const response = await fetch(`${INGRESS}/${target}/send`, request);
    const text = await response.text();
    return response.ok ? undefined : text || `status ${response.status}`;
  } catch (error) {
    return String(error);
  }
}

// The variables PGHOST, PGUSER and so on name the database.
const database = new pg.Client();
await database.connect();
for (;;) {
  await database.query("begin");
  const { rows } = await database.query<Row>(
    "select id, target, input::text from outbox where next_try <= now() order by next_try limit 100 for update skip locked",
  );
  for (const row of rows) {
    const error = await send(row);
    if (error === undefined) {
      await database.query("delete from outbox where id = $1", [row.id]);
    } else {
      // The row stays, and does not hold up the others.
      await database.query("update outbox set last_error = $2, next_try = now() + '5s' where id = $1", [row.id, error]);
    }
  }
  await database.query("commit");
  if (rows.length === 0) await setTimeout(200);
}
