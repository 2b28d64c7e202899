import * as restate from "@restatedev/restate-sdk";
import pg from "pg";

// The variables PGHOST, PGUSER and so on name the database. Without the listener, a restart of it would end this process.
const pool = new pg.Pool().on("error", console.error);

// Commits `write` once for each key. A later attempt gets the result of the first.
async function once<T>(key: string, write: (database: pg.PoolClient) => Promise<T>): Promise<T> {
  const database = await pool.connect();
  database.on("error", console.error);
  let hasCommitted = false;
  try {
    await database.query("begin");
    // This waits while another attempt with the same key is in its transaction.
    const added = await database.query("insert into applied_steps (key) values ($1) on conflict do nothing", [key]);
    if (added.rowCount === 1) {
      const result = JSON.stringify(await write(database));
      await database.query("update applied_steps set result = $2 where key = $1", [key, result]);
    }
    const stored = await database.query<{ result: T }>("select result from applied_steps where key = $1", [key]);
    await database.query("commit");
    hasCommitted = true;
    return stored.rows[0].result;
  } finally {
    // Closing the connection rolls its transaction back.
    database.off("error", console.error).release(!hasCommitted);
  }
}

const CREDIT = `insert into accounts values ($1, $2)
  on conflict (name) do update set balance = accounts.balance + excluded.balance returning balance`;

type Payment = { id: string; account: string; amount: number };

export const ledger = restate.service({
  name: "Ledger",
  handlers: {
    credit: async (ctx: restate.Context, { id, account, amount }: Payment): Promise<number> => {
      if (!id) throw new restate.TerminalError("the ID is missing", { errorCode: 400 });
      // The key is the same in each attempt, and in each request for this payment.
      const key = `credit ${id}`;
      return ctx.run("credit", () =>
        once(key, async (database) => (await database.query<{ balance: number }>(CREDIT, [account, amount])).rows[0].balance),
      );
    },
  },
});
