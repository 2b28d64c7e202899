/** The invocations that a handler has called or sent, and what became of them. Start at [`useCallees`]. */
import { rows, sql } from "../lib/api";
import { useResource } from "../lib/resource";
import { type Summary, isFinal, withBlockers } from "./invocations";
import type { Step } from "./journal";
import { findNewest } from "./search";
import { isLimited } from "./session";

export const isCall = ({ kind }: Step): boolean => kind === "Call" || kind === "OneWayCall";

/** A query names each of them. */
export const maxCallees = 500;

export async function getCallees(ids: string[], signal: AbortSignal): Promise<Summary[]> {
    const found = await rows<Summary>(
        sql`select id, target, scope, status, created_at, modified_at, scheduled_start_at, last_failure, completion_result,
 completion_failure, restarted_as from sys_invocation where id in (${ids})`,
        { signal },
    );
    return withBlockers(found, signal);
}

/** Each one takes a request. */
const maxSearched = 16;

/** SQL hides the nested calls of a tenant that have no scope of their own. A search finds them, but they have no page. */
async function searchCallees(ids: string[], signal: AbortSignal): Promise<Callee[]> {
    const searches = ids.slice(0, maxSearched).map((name) => findNewest({ name }, 1, { signal }));
    return (await Promise.all(searches)).flatMap(({ rows }) => rows.map((row) => ({ ...row, lacksPage: true })));
}

export type Callee = Summary & { lacksPage?: boolean };

/** The callees that are still stored, by their IDs, kept up to date until all have ended. */
export function useCallees(caller: string, steps: Step[]) {
    const ids = steps.flatMap(({ callee }) => callee ?? []);
    const load = async (signal: AbortSignal) => {
        const found: Callee[] = await getCallees(ids, signal);
        const missing = ids.filter((id) => !found.some((callee) => callee.id === id));
        if (isLimited()) found.push(...(await searchCallees(missing, signal)));
        return new Map(found.map((callee) => [callee.id, callee]));
    };
    return useResource(ids.length > 0 ? `invocation:callees:${caller}:${isLimited()}` : null, load, {
        every: (found) => (found && [...found.values()].every(isFinal) ? 0 : 3000),
    });
}

export type Relation = "sent" | "received" | "ended" | "abandoned" | "waits";

/** What a caller has to do with the result of its call. Only the server knows whether it `hasStoppedWaiting`. */
export function relationOf(caller: Summary, call: Step, hasStoppedWaiting: boolean): Relation {
    if (call.kind === "OneWayCall") return "sent";
    if (call.end !== null) return "received";
    if (isFinal(caller)) return "ended";
    return hasStoppedWaiting ? "abandoned" : "waits";
}
