/** Queries that users write. Start at [`runSql`]. */
import { ApiError, TimedOut, route, rows, send } from "../lib/api";
import { parseQueryError } from "../lib/server-texts";
import { RowSplitter } from "../lib/row-splitter";
import { type Table, tableOf } from "../values/table";

export interface Result extends Table {
    /** Whether there are more rows than these. */
    more: boolean;
    /** Why the rows are incomplete. */
    error: string | null;
    duration: number;
}

export const maxRows = 1000;
/** The server ends a query after 60 s and says so. */
const timeout = 70_000;

/** Runs a query and stops it after [`maxRows`] rows. Aborting it ends it in the server. */
export async function runSql(query: string, signal: AbortSignal): Promise<Result> {
    const start = performance.now();
    const stop = new AbortController();
    const response = await send(route("query"), {
        method: "POST",
        body: { query, all_columns: true },
        signal: AbortSignal.any([signal, stop.signal]),
        timeout,
    });
    const splitter = new RowSplitter();
    const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
    let isWhole = false;
    try {
        while (reader && splitter.rows.length <= maxRows && !isWhole) {
            const { value, done } = await reader.read();
            if (value) splitter.add(value);
            isWhole = done;
        }
    } catch (error) {
        if ((error as Error).name === "TimeoutError") throw new TimedOut(timeout / 1000);
        throw error;
    }
    if (!isWhole) stop.abort();
    return {
        ...tableOf(splitter.rows.slice(0, maxRows)),
        more: splitter.rows.length > maxRows,
        error: isWhole ? splitter.error() : null,
        duration: performance.now() - start,
    };
}

export interface TableInfo {
    name: string;
    columns: { name: string; type: string }[];
}

export async function loadTables(signal: AbortSignal): Promise<TableInfo[]> {
    const found = await rows<{ table_name: string; column_name: string; data_type: string }>(
        "select table_name, column_name, data_type from information_schema.columns where table_schema = 'public' order by table_name, ordinal_position",
        { signal },
    );
    const tables = new Map<string, TableInfo>();
    for (const { table_name: name, column_name, data_type } of found) {
        const table = tables.get(name) ?? { name, columns: [] };
        table.columns.push({ name: column_name, type: data_type });
        tables.set(name, table);
    }
    return [...tables.values()];
}

export interface SqlError {
    message: string;
    /** From 1; null if the message names no place. */
    line: number | null;
    column: number | null;
}

/** Finds the place that an error is about: as the parser says it, or where the unknown name is. */
export function locate(error: Error, query: string): SqlError {
    if (!(error instanceof ApiError)) return { message: error.message, line: null, column: null };
    const { message, place, unknown } = parseQueryError(error.message);
    if (place) return { message, ...place };
    const at = unknown ? query.toLowerCase().indexOf(unknown.toLowerCase()) : -1;
    if (at < 0) return { message, line: null, column: null };
    const before = query.slice(0, at).split("\n");
    return { message, line: before.length, column: (before.at(-1)?.length ?? 0) + 1 };
}
