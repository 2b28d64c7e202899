/**
 * When scheduled invocations start, which the summary does not tell.
 *
 * Lists ask only for the rows that are drawn, all of them together.
 */
import { signal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { rows, sql } from "../lib/api";
import { parseTime } from "../lib/format";
import type { Summary } from "./invocations";

const known = signal<ReadonlyMap<string, number>>(new Map());
const maxKnown = 10_000;
/** Milliseconds to wait for further rows of the same list. */
const delay = 30;
let wanted = new Set<string>();

export function getStarts(ids: string[]): Promise<Pick<Summary, "id" | "scheduled_start_at">[]> {
    return rows(sql`select id, scheduled_start_at from sys_invocation where id in (${ids})`);
}

async function ask() {
    const ids = [...wanted];
    wanted = new Set();
    // Without them, a list is still useful.
    const found = await getStarts(ids).catch(() => []);
    const before = known.peek().size > maxKnown ? [] : known.peek();
    known.value = new Map([
        ...before,
        ...found.map((row) => [row.id, parseTime(row.scheduled_start_at) ?? 0] as const),
    ]);
}

/** Milliseconds since 1970, or null until it is known. */
export function useStart({ id, scheduled_start_at: start }: Summary): number | null {
    useEffect(() => {
        if (start || known.peek().has(id)) return;
        if (wanted.size === 0) setTimeout(ask, delay);
        wanted.add(id);
    }, [id]);
    return parseTime(start) ?? known.value.get(id) ?? null;
}
