/** Lists of invocations that are sorted, or filtered by their handler or their caller. Start at [`useArranged`]. */
import { rows, sql } from "../lib/api";
import { interruptedInSql } from "../lib/server-texts";
import { type Period, toParameters } from "../lib/period";
import { type Selection, criteriaOf, statusesOf } from "./invocation-list";
import { type Summary, withBlockers } from "./invocations";
import { type Among, andAmong, findCandidates, usePreviewed } from "./previewed";
import { findNewest } from "./search";

const slowest = "and status = 'completed' order by completed_at - coalesce(scheduled_start_at, created_at) desc";
const longestWaiting = "and status <> 'completed' order by greatest(created_at, scheduled_start_at)";

/** The ends of the queries whose rows follow each other. The server has an index for each of these simple orders. */
const orders = {
    newest: ["order by created_at desc"],
    oldest: ["order by created_at"],
    slowest: [slowest, longestWaiting],
    waiting: [longestWaiting, slowest],
};

export type Sort = keyof typeof orders;
export const sorts = Object.keys(orders) as Sort[];

export const isArranged = ({ handler, caller, hidesNested, endedSince }: Selection, sort: Sort): boolean =>
    Boolean(handler || caller || endedSince) || hidesNested || sort !== "newest";

export const maxRows = 500;
const timeout = 30_000;

export function andCreatedIn(period: Partial<Period>): string {
    const { since, until } = toParameters(period);
    const start = since ? sql` and created_at >= cast(${since} as timestamp)` : "";
    const end = until ? sql` and created_at < cast(${until} as timestamp)` : "";
    return start + end;
}

/** The target of a caller can have a key between its service and its handler. */
function madeBy(caller: string): string {
    const [service = "", handler] = caller.split("/");
    const ofService = sql`invoked_by_service_name = ${service}`;
    return handler ? ofService + sql` and ends_with(invoked_by_target, ${`/${handler}`})` : ofService;
}

function conditionOf(selection: Selection): string {
    const { filter, service, handler, scope, deployment, caller, hidesNested, endedSince } = selection;
    const statuses = statusesOf(filter);
    const conditions = [
        statuses && sql`status in (${statuses})`,
        filter === "succeeded" && "completion_result = 'success'",
        filter === "failed" && "completion_result = 'failure'",
        service && sql`target_service_name = ${service}`,
        handler && sql`target_handler_name = ${handler}`,
        scope && sql`scope = ${scope}`,
        deployment && sql`coalesce(pinned_deployment_id, last_attempt_deployment_id) = ${deployment}`,
        caller && madeBy(caller),
        hidesNested && "invoked_by_id is null",
        endedSince && sql`completed_at >= cast(${new Date(endedSince).toISOString()} as timestamp)`,
        endedSince && filter === "failed" && `not ${interruptedInSql}`,
    ];
    return (conditions.filter(Boolean).join(" and ") || "true") + andCreatedIn(selection);
}

export interface Arranged {
    rows: Summary[];
    /** Further invocations match, but come later in the order. */
    isCut: boolean;
    /** Set if a search has found too many: the number of its newest matches, which are all that was arranged. */
    searched: number | null;
}

export async function findArranged(
    selection: Selection,
    sort: Sort,
    among: Among,
    signal: AbortSignal,
): Promise<Arranged> {
    const search = needsSearch(selection) && (await findNewest(criteriaOf(selection), maxRows, { signal, timeout }));
    const ids = search ? search.rows.map(({ id }) => id) : among;
    const byId = new Map<string, Summary>();
    for (const order of orders[sort]) {
        if (byId.size > maxRows) break;
        const part = await rows<Summary>(
            `select id, target, scope, status, created_at, modified_at, scheduled_start_at, completed_at, retry_count, next_retry_at,
 last_failure, completion_result, completion_failure, restarted_as from sys_invocation
 where ${conditionOf(selection)}${andAmong(ids)} ${order} limit ${maxRows + 1}`,
            { signal, timeout },
        );
        // An invocation that completes between two queries is in both.
        for (const row of part) byId.set(row.id, row);
    }
    const found = [...byId.values()];
    return {
        rows: await withBlockers(found.slice(0, maxRows), signal),
        isCut: found.length > maxRows,
        searched: search && search.isPartial ? search.rows.length : null,
    };
}

/** SQL has no column for an incident, and no index of names and keys. */
const needsSearch = ({ name, key, incident }: Selection) => Boolean(name || key || incident);

export function useArranged(selection: Selection, sort: Sort) {
    return usePreviewed(
        isArranged(selection, sort) ? `invocations:arranged:${JSON.stringify([selection, sort])}` : null,
        async (signal) =>
            needsSearch(selection)
                ? { ids: null, areAll: true }
                : findCandidates(selection.service, statusesOf(selection.filter), signal),
        (ids, signal) => findArranged(selection, sort, ids, signal),
    );
}
