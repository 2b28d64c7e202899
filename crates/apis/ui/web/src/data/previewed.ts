/**
 * Answers that need all invocations, without a wait for them. Start at [`usePreviewed`].
 *
 * Reading a million invocations takes seconds. A view therefore first asks its question about the newest ones, which
 * the leaders list from memory, and says so. It then asks about all of them, unless the newest ones were all.
 */
import { sql } from "../lib/api";
import { type Resource, useResource } from "../lib/resource";
import { type Status, getListed } from "./invocations";

/** The IDs of the invocations that a query may read. Null means all. */
export type Among = string[] | null;

/** The condition for `Among`, which follows another one. */
export function andAmong(ids: Among): string {
    if (ids === null) return "";
    return ids.length === 0 ? " and false" : sql` and id in (${ids})`;
}

export interface Candidates {
    ids: Among;
    /** Whether no other invocation can be part of the answer. */
    areAll: boolean;
}

/** The most that the server lists at once. */
const pageSize = 200;

/** The newest invocations of a service, or of all services, with each of the statuses. */
export async function findCandidates(
    service: string,
    statuses: Status[] | undefined,
    signal: AbortSignal,
): Promise<Candidates> {
    const pages = await Promise.all(
        (statuses ?? [undefined]).map((status) => getListed({ service, status, limit: pageSize }, signal)),
    );
    const ids = [...new Set(pages.flatMap((page) => page.latest.map(({ id }) => id)))];
    const counts = (pages[0]?.counts ?? []).filter(
        (row) => (!service || row.service === service) && (!statuses || statuses.includes(row.status)),
    );
    const count = counts.reduce((sum, row) => sum + row.count, 0);
    return { ids, areAll: count <= ids.length && pages.every((page) => page.complete && page.next === null) };
}

export interface Previewed<T> extends Resource<T> {
    /** How many of the newest invocations `data` covers. Null if it covers all. */
    covered: number | null;
    /** The request about all invocations. */
    rest: Resource<T>;
}

/** Loads once: never on a timer. */
export function usePreviewed<T>(
    key: string | null,
    candidates: (signal: AbortSignal) => Promise<Candidates>,
    load: (ids: Among, signal: AbortSignal) => Promise<T>,
): Previewed<T> {
    const first = useResource(key && `${key}:newest`, async (signal) => {
        const { ids, areAll } = await candidates(signal);
        return { answer: await load(ids, signal), covered: areAll ? null : (ids?.length ?? null) };
    });
    const covered = first.data?.covered ?? null;
    const rest = useResource(covered === null ? null : `${key}:all`, (signal) => load(null, signal));
    const reload = () => {
        first.reload();
        rest.reload();
    };
    if (rest.data !== undefined) return { ...rest, reload, covered: null, rest };
    return { ...first, data: first.data?.answer, reload, covered, rest };
}
