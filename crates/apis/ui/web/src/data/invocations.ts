/** Invocations: lists, one by id, and the actions on them. */
import { useRef } from "preact/hooks";
import type * as api from "../../../api";
import { messages } from "../i18n";
import { endingOf } from "../lib/server-texts";
import type { Narrow } from "../lib/narrow";
import { getJson, nullOn, route, rows, send, sql } from "../lib/api";
import { parseTime } from "../lib/format";
import { invalidate, useResource } from "../lib/resource";
import { useWatch } from "../lib/watch";
import { membersOf } from "../values/json";

export type Status =
    "pending" | "scheduled" | "ready" | "running" | "backing-off" | "suspended" | "paused" | "completed";

/** Why the next attempt of an invocation does not start. */
export interface Blocker {
    blocked_by?: string | null;
    /** The pattern of the rule. */
    waits_for_rule?: string | null;
}

/** Whether it waits for something that an operator has set: a rule, or a pause of its queue or of the cluster. */
export const isHeld = ({ blocked_by: reason }: Blocker): boolean =>
    reason === "rule" || reason === "queue-paused" || reason === "cluster-paused";

/** An invocation in a list. */
export interface Summary extends Blocker {
    id: string;
    target: string;
    scope?: string;
    status: Status;
    created_at: string;
    modified_at: string;
    retry_count?: number | null;
    next_retry_at?: string | null;
    scheduled_start_at?: string | null;
    completed_at?: string | null;
    last_failure?: string | null;
    completion_result?: "success" | "failure" | null;
    completion_failure?: string | null;
    restarted_as?: string | null;
}

/** An invocation with everything that is known about it except its journal. */
export interface Invocation extends Summary {
    target_service_name: string;
    target_service_key?: string;
    target_handler_name: string;
    target_service_ty: "service" | "virtual_object" | "workflow";
    idempotency_key?: string;
    invoked_by: string;
    invoked_by_id?: string;
    invoked_by_target?: string;
    invoked_by_subscription_id?: string;
    restarted_from?: string;
    pinned_deployment_id?: string;
    last_attempt_deployment_id?: string;
    trace_id?: string;
    running_at?: string;
    last_start_at?: string;
    last_failure_error_code?: string;
    journal_size?: number;
    /** How many failed attempts the server has retried. */
    retries?: number;
    /** The SDK that answered the last attempt. */
    last_attempt_server?: string;
    completion_retention_ms?: number;
    journal_retention_ms?: number;
    /** A JSON object with the values of the headers `x-abide-label-NAME`. */
    labels?: string | null;
    /** The token or user that started it. */
    client?: string;
}

/** Names and values. */
export const labelsOf = ({ labels }: Invocation) =>
    Array.from(membersOf(labels ?? "{}"), ([name, value]) => [name, JSON.parse(value) as string]);

export const isFinal = (invocation: Summary) => invocation.status === "completed";

/** The time from when an invocation was due until its end, or until `now`. Negative while it is not due. */
export function lengthOf(invocation: Summary, now: number): number {
    const end = isFinal(invocation) ? parseTime(invocation.completed_at ?? invocation.modified_at) : now;
    return (end ?? now) - Math.max(createdAt(invocation), parseTime(invocation.scheduled_start_at) ?? 0);
}

/** A completed invocation is shown by its result, and one that must not start as held. */
export type ShownStatus = Status | "held" | "succeeded" | "failed" | "cancelled" | "killed";

export function shownStatus(invocation: Summary): ShownStatus {
    const { status, completion_result: result, completion_failure: failure } = invocation;
    if (isHeld(invocation)) return "held";
    if (status !== "completed" || !result) return status;
    if (result === "success") return "succeeded";
    return endingOf(failure ?? "");
}

export async function getInvocations(ids: string[], signal?: AbortSignal): Promise<Invocation[]> {
    if (ids.length === 0) return [];
    const found = await rows<Invocation>(
        sql`select id, target, target_service_name, target_service_key, target_handler_name, target_service_ty, status,
 completion_result, completion_failure, created_at, scheduled_start_at, running_at, completed_at, modified_at, retry_count,
 last_start_at, next_retry_at, last_failure, last_failure_error_code, pinned_deployment_id,
 last_attempt_deployment_id, invoked_by, invoked_by_id, invoked_by_target, invoked_by_subscription_id, restarted_from, restarted_as,
 idempotency_key, trace_id, scope, journal_size, client, labels, last_attempt_server, retries,
 cast(completion_retention as bigint) as completion_retention_ms, cast(journal_retention as bigint) as journal_retention_ms
 from sys_invocation where id in (${ids})`,
        { signal },
    );
    return withBlockers(found, signal);
}

/**
 * One invocation, kept up to date until it completes. Null if there is none with this id.
 *
 * `watch` is for the invocation that a page is about: it holds a connection.
 */
export function useInvocation(id: string, { watch = false } = {}) {
    // The server rejects an invalid id.
    const load = (signal: AbortSignal) =>
        getInvocations([id], signal).then(([found]) => found ?? null, nullOn("invalid-query"));
    const isReported = useRef(false);
    const resource = useResource<Invocation | null>(`invocation:${id}`, load, {
        every: (invocation) => (!invocation || isFinal(invocation) ? 0 : isReported.current ? 10_000 : 1000),
    });
    const changes = watch && resource.data && !isFinal(resource.data);
    isReported.current = useWatch(changes ? id : null, resource.reload);
    return resource;
}

/** Loads the shown invocations and their explanations again, after a change. */
export function refreshInvocations() {
    invalidate("invocation:");
    invalidate("why:");
}

/** The journal as a file for `abide invocations replay`. */
export async function getExport(id: string): Promise<string> {
    return (await send(route("api", "v1", "invocations", id, "export"), { timeout: 60_000 })).text();
}

/** Those of the invocations that have failed and were restarted. */
export async function getSuccessorsOfFailures(ids: string[]) {
    const found: { id: string; restarted_as: string }[] = [];
    for (let at = 0; at < ids.length; at += maxBatch) {
        const query = sql`select id, restarted_as from sys_invocation where id in (${ids.slice(at, at + maxBatch)}) and completion_result = 'failure' and restarted_as is not null`;
        found.push(...(await rows<(typeof found)[number]>(query)));
    }
    return found;
}

/** The invocations that were started from steps of a completed one, the newest first. They share its partition key. */
export async function getRestarts(id: string, signal: AbortSignal): Promise<string[]> {
    const [original] = await rows<{ key: string }>(
        sql`select cast(partition_key as varchar) as key from sys_invocation_status where id = ${id}`,
        { signal },
    );
    if (!original) return [];
    const found = await rows<Pick<Summary, "id" | "created_at">>(
        sql`select id, created_at from sys_invocation_status where partition_key = ${BigInt(original.key)} and restarted_from = ${id}`,
        { signal },
    );
    // A workflow restarts under its own ID.
    return found.sort(newestFirst).flatMap((row) => (row.id === id ? [] : row.id));
}

export type Count = Narrow<api.InvocationCount, { status: Status }>;
export type SummaryPage = Narrow<api.InvocationSummary, { counts: Count[]; latest: Summary[] }>;

export interface SummaryQuery {
    service?: string;
    status?: Status;
    before?: string | null;
    limit?: number;
    order?: "newest" | "oldest";
}

/** Counts and the newest invocations, from memory. */
export async function getSummary(query: SummaryQuery, signal?: AbortSignal): Promise<SummaryPage> {
    const page = await getListed(query, signal);
    return { ...page, latest: await withDetails(page.latest, signal) };
}

/** The same without the details that only SQL has. */
export function getListed(query: SummaryQuery, signal?: AbortSignal): Promise<SummaryPage> {
    const search = new URLSearchParams();
    for (const [name, value] of Object.entries(query)) {
        if (value) search.set(name, String(value));
    }
    const url = `${route("api", "v1", "invocations", "summary")}?${search}`;
    return getJson<SummaryPage>(url, { signal });
}

/** Adds what a list shows, and the server's lists lack. */
export async function withDetails<Row extends Summary>(listed: Row[], signal?: AbortSignal): Promise<Row[]> {
    return withBlockers(await withEndings(listed, signal), signal);
}

/** The statuses in which an invocation waits for its next attempt. */
export const startable: Status[] = ["pending", "ready", "backing-off"];

/** Adds why invocations do not start. The server's lists lack that. */
export async function withBlockers<Row extends Summary>(listed: Row[], signal?: AbortSignal): Promise<Row[]> {
    const ids = listed.filter(({ status }) => startable.includes(status)).map(({ id }) => id);
    if (ids.length === 0) return listed;
    const query = sql`select id, blocked_by, waits_for_rule from sys_invocation where id in (${ids})`;
    // Without them, a list is still useful.
    const found = await rows<Blocker & { id: string }>(query, { signal, timeout: 2000 }).catch(() => []);
    const blockers = new Map(found.map((row) => [row.id, row]));
    return listed.map((row) => ({ ...row, ...blockers.get(row.id) }));
}

type Ending = Pick<Summary, "scheduled_start_at" | "completed_at">;

/** The times of completed invocations. A restarted workflow completes again, so the time is part of the key. */
const endings = new Map<string, Ending>();
const maxEndings = 20_000;
const endingKey = (row: Summary) => `${row.id} ${row.modified_at}`;

/** Adds when completed invocations were due and have ended. */
async function withEndings<Row extends Summary>(latest: Row[], signal?: AbortSignal): Promise<Row[]> {
    const missing = latest.filter((row) => row.status === "completed" && !endings.has(endingKey(row)));
    if (missing.length > 0) {
        if (endings.size > maxEndings) endings.clear();
        const found = await rows<Ending & { id: string }>(
            sql`select id, scheduled_start_at, completed_at from sys_invocation where id in (${missing.map((row) => row.id)})`,
            { signal },
            // Without them, a list is still useful.
        ).catch(() => []);
        for (const { id, ...ending } of found) {
            const row = missing.find((row) => row.id === id);
            if (row) endings.set(endingKey(row), ending);
        }
    }
    return latest.map((row) => (row.status === "completed" ? { ...endings.get(endingKey(row)), ...row } : row));
}

type Created = Pick<Summary, "created_at">;

/** Sorting compares a row many times, and reading its time costs more than comparing it. */
const times = new WeakMap<Created, number>();

/** Milliseconds since 1970. */
export function createdAt(row: Created): number {
    let time = times.get(row);
    if (time === undefined) {
        time = parseTime(row.created_at) ?? 0;
        times.set(row, time);
    }
    return time;
}

export const newestFirst = (a: Created, b: Created) => createdAt(b) - createdAt(a);

export type Action =
    "cancel" | "kill" | "kill-as-failure" | "pause" | "resume" | "purge" | "restart" | "repair" | "dismiss";

export const operationOf = (action: Action) => (action === "restart" ? "restart-as-new" : action);

/** What the server accepts in a status, for rows of a list. The page of one invocation asks the server. */
export function actionsFor(status: Status): Action[] {
    switch (status) {
        case "completed":
            return ["restart", "purge"];
        case "paused":
            return ["resume", "cancel", "kill-as-failure", "kill"];
        case "backing-off":
            return ["resume", "pause", "cancel", "kill-as-failure", "kill"];
        case "running":
        case "suspended":
            return ["cancel", "pause", "kill"];
        default:
            return ["cancel", "kill"];
    }
}

/** Where an invocation continues: on the deployment that it started on, or on the latest one. */
export type Deployment = "keep" | "latest";

/** What the user has decided besides the deployment. */
export interface Decision {
    /** The reasons of accepted doubts, separated by commas. */
    accept?: string;
    /** A resume replays each journal first, and leaves those that do not fit. */
    check?: boolean;
    /** The choice of a question, which applies to the whole tree of each invocation. */
    answer?: Pick<api.RepairAnswer, "kind" | "shape">;
}

export async function act(id: string, action: Exclude<Action, "restart" | "repair">, deployment: Deployment) {
    if (action === "kill-as-failure") {
        // The server has this action only for batches.
        const [refusal] = (await actOnAll([id], action, deployment)).failed;
        if (refusal) throw new Error(refusal.error);
        return;
    }
    const search = action === "resume" ? `?deployment=${deployment}` : "";
    const response = await patch(id, action, search);
    await response.body?.cancel();
}

/** Starts a new invocation that keeps the journal up to and including the entry `from`. A workflow keeps its ID. */
export async function restart(id: string, from = 0, { accept }: Decision = {}): Promise<string> {
    const response = await patch(id, "restart-as-new", `?from=${from}${accept ? `&accept=${accept}` : ""}`);
    const { new_invocation_id: started } = (await response.json()) as api.RestartAsNewInvocationResponse;
    return started;
}

export interface BatchResult {
    succeeded: number;
    /** The IDs under which restarted invocations continue. */
    started: string[];
    failed: (api.FailedInvocationOperation & { isSpared?: boolean })[];
}

const maxBatch = 1000;

/** Performs an action on many invocations, a thousand at a time. */
export async function actOnAll(
    ids: string[],
    action: Action,
    deployment: Deployment,
    { accept, check, answer }: Decision = {},
): Promise<BatchResult> {
    const result: BatchResult = { succeeded: 0, started: [], failed: [] };
    const operation = answer ? "answer" : check ? "resume-checked" : operationOf(action);
    const error = action === "repair" || answer ? messages.value.plans.alreadyRepaired : messages.value.jobs.spared;
    for (let at = 0; at < ids.length; at += maxBatch) {
        const part = await getJson<api.BatchOperationResult>(
            route("internal", "invocations_batch_operations", operation),
            {
                method: "POST",
                body: {
                    invocation_ids: ids.slice(at, at + maxBatch),
                    accept,
                    shape: answer?.shape,
                    answer: answer?.kind,
                    ...((action === "resume" || deployment === "latest") && { deployment }),
                },
                timeout: 60_000,
            },
        );
        result.succeeded += part.succeeded.length;
        for (const done of part.succeeded) if (typeof done !== "string") result.started.push(done.new_invocation_id);
        const spared = (part.spared ?? []).map((id) => ({ invocation_id: id, error, isSpared: true }));
        result.failed.push(...part.failed, ...spared);
    }
    return result;
}

function patch(id: string, action: string, search: string): Promise<Response> {
    return send(`${route("invocations", id, action)}${search}`, { method: "PATCH" });
}
