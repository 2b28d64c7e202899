/** Workflows and objects with one row for each key. These queries can read all invocations: never call them on a timer. */
import { rows, sql } from "../lib/api";
import { interruptedInSql } from "../lib/server-texts";
import type { Period } from "../lib/period";
import { andCreatedIn } from "./arranged";
import { type Summary, withBlockers } from "./invocations";
import { type Among, andAmong } from "./previewed";
import { type KeyFilter, type ScopedKey, andInScope, findKeys, idOf } from "./state";

const timeout = 30_000;
const maxRows = 1000;

/** The conditions of the filters for runs. */
const conditions = {
    all: "true",
    unfinished: "status <> 'completed'",
    succeeded: "completion_result = 'success'",
    failed: `completion_result = 'failure' and not ${interruptedInSql}`,
    cancelled: interruptedInSql,
};

export type RunFilter = keyof typeof conditions;
export const runFilters = Object.keys(conditions) as RunFilter[];

const counts = runFilters.map((name) => `count(case when ${conditions[name]} then 1 end) as "${name}"`).join(", ");

const matching = (service: string, keys: KeyFilter, among: Among) =>
    sql`from sys_invocation where target_service_name = ${service} and starts_with(target_service_key, ${keys.start})` +
    andInScope(keys) +
    andAmong(among);

export type Run = Summary & { key: string };

/** The newest runs with matching keys, and the count for each filter. `handler` is the one that runs once. */
export async function findRuns(
    service: string,
    handler: string,
    keys: KeyFilter,
    filter: RunFilter,
    period: Partial<Period>,
    among: Among,
    signal?: AbortSignal,
) {
    const from = `${matching(service, keys, among)} and ${sql`target_handler_name = ${handler}`}${andCreatedIn(period)}`;
    const [found, [totals]] = await Promise.all([
        rows<Run>(
            `select target_service_key as key, scope, id, target, status, created_at, modified_at, scheduled_start_at, completed_at, last_failure,
 completion_result, completion_failure ${from} and ${conditions[filter]} order by created_at desc limit ${maxRows + 1}`,
            { signal, timeout },
        ),
        rows<Record<RunFilter, number>>(`select ${counts} ${from}`, { signal, timeout }),
    ]);
    return { rows: await withBlockers(found.slice(0, maxRows), signal), isCut: found.length > maxRows, totals };
}

export interface KeyedObject extends Partial<Record<RunFilter, number>>, ScopedKey {
    active_at?: string;
    /** Of its state. */
    size?: number;
    /** The invocation that holds its lock. */
    holder?: Summary;
}

/** The objects that are locked, then those with retained invocations, the last active one first, and then all with state. */
export async function findObjects(service: string, keys: KeyFilter, among: Among, signal?: AbortSignal) {
    const [locked, active, stored] = await Promise.all([
        findLocked(service, keys, signal),
        rows<KeyedObject>(
            `select target_service_key as key, scope, max(modified_at) as active_at, ${counts} ${matching(service, keys, among)}
 group by target_service_key, scope order by active_at desc limit ${maxRows}`,
            { signal, timeout },
        ),
        findKeys(service, keys, signal),
    ]);
    const objects = new Map<string, KeyedObject>();
    for (const row of [...locked, ...active, ...stored.keys])
        objects.set(idOf(row), { ...objects.get(idOf(row)), ...row });
    return { rows: [...objects.values()].slice(0, maxRows), isCut: objects.size >= maxRows };
}

/** The objects whose lock is held, the oldest holder first. */
async function findLocked(service: string, keys: KeyFilter, signal?: AbortSignal): Promise<KeyedObject[]> {
    const locks = await rows<{ id: string }>(
        sql`select invocation_id as id from sys_keyed_service_status where service_name = ${service} and starts_with(service_key, ${keys.start})` +
            `${andInScope(keys)} and invocation_id is not null limit ${maxRows}`,
        { signal, timeout },
    );
    const holders = await rows<Run>(
        `select target_service_key as key, scope, id, target, status, created_at, modified_at from sys_invocation
 where status <> 'completed'${andAmong(locks.map(({ id }) => id))} order by created_at`,
        { signal, timeout },
    );
    return (await withBlockers(holders, signal)).map((holder) => ({ key: holder.key, scope: holder.scope, holder }));
}
