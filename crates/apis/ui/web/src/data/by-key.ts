/** Workflows and objects with one row for each key. These queries read all invocations: never call them on a timer. */
import { rows, sql } from "../lib/api";
import type { Summary } from "./invocations";
import { findKeys } from "./state";

const timeout = 30_000;
const maxRows = 1000;

/** The conditions of the filters for runs. */
const conditions = {
    all: "true",
    unfinished: "status <> 'completed'",
    succeeded: "completion_result = 'success'",
    failed: "completion_result = 'failure'",
};

export type RunFilter = keyof typeof conditions;
export const runFilters = Object.keys(conditions) as RunFilter[];

const counts = runFilters.map((name) => `count(case when ${conditions[name]} then 1 end) as "${name}"`).join(", ");

const matching = (service: string, start: string) =>
    sql`from sys_invocation where target_service_name = ${service} and starts_with(target_service_key, ${start})`;

export type Run = Summary & { key: string };

/** The newest runs whose keys begin with `start`, and the count for each filter. `handler` is the one that runs once. */
export async function findRuns(
    service: string,
    handler: string,
    start: string,
    filter: RunFilter,
    signal?: AbortSignal,
) {
    const from = `${matching(service, start)} and ${sql`target_handler_name = ${handler}`}`;
    const [found, [totals]] = await Promise.all([
        rows<Run>(
            `select target_service_key as key, id, target, status, created_at, modified_at, scheduled_start_at, last_failure,
 completion_result, completion_failure ${from} and ${conditions[filter]} order by created_at desc limit ${maxRows + 1}`,
            { signal, timeout },
        ),
        rows<Record<RunFilter, number>>(`select ${counts} ${from}`, { signal, timeout }),
    ]);
    return { rows: found.slice(0, maxRows), isCut: found.length > maxRows, totals };
}

export interface KeyedObject extends Partial<Record<RunFilter, number>> {
    key: string;
    active_at?: string;
    /** Of its state. */
    size?: number;
}

/** The objects with retained invocations, the last active one first, and then those that have only state. */
export async function findObjects(service: string, start: string, signal?: AbortSignal) {
    const [active, stored] = await Promise.all([
        rows<KeyedObject>(
            `select target_service_key as key, max(modified_at) as active_at, ${counts} ${matching(service, start)}
 group by target_service_key order by active_at desc limit ${maxRows}`,
            { signal, timeout },
        ),
        findKeys(service, start, signal),
    ]);
    const objects = new Map(active.map((row) => [row.key, row]));
    for (const { key, size } of stored.keys) objects.set(key, { ...objects.get(key), key, size });
    return { rows: [...objects.values()].slice(0, maxRows), isCut: objects.size >= maxRows };
}
