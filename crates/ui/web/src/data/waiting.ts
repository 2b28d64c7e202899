/**
 * Explains what an invocation waits for.
 *
 * Follows the chain from an invocation to what holds it up: the holder of a key, a called invocation, a
 * sleep, a failing deployment. Every question to the server is a lookup by id or key.
 */
import { rows, sql } from "../lib/api";
import { parseTime } from "../lib/format";
import { type Invocation, getInvocations, splitFailure } from "./invocations";
import { type Journal, type Step, calleeOf, toSteps } from "./journal";

export type Cause =
    | { kind: "running" | "ready" | "completed" | "gone" | "paused" | "concurrency" | "awakeable" }
    | { kind: "holder"; key: string; next: string }
    | { kind: "queue"; key: string; ahead: number }
    | { kind: "callee"; next: string }
    | { kind: "sleep" | "scheduled"; at: number | null }
    | { kind: "promise" | "step" | "working" | "rule"; name: string }
    | { kind: "retry"; at: number | null; isLimited: boolean; failure: string; deployment: string | null };

export interface Link {
    id: string;
    target: string;
    cause: Cause;
}

const maxLinks = 10;

export async function explain(id: string, signal: AbortSignal): Promise<{ links: Link[]; isCut: boolean }> {
    const links: Link[] = [];
    let next: string | null = id;
    while (next && links.length < maxLinks) {
        const current: string = next;
        const [invocation] = await getInvocations([current], signal);
        if (!invocation) {
            links.push({ id: current, target: current, cause: { kind: "gone" } });
            return { links, isCut: false };
        }
        const cause = await causeOf(invocation, signal);
        links.push({ id: current, target: invocation.target, cause });
        next = "next" in cause && !links.some((link) => link.id === cause.next) ? cause.next : null;
    }
    return { links, isCut: next !== null };
}

async function causeOf(invocation: Invocation, signal: AbortSignal): Promise<Cause> {
    if (invocation.waits_for_rule) return { kind: "rule", name: invocation.waits_for_rule };
    switch (invocation.status) {
        case "pending":
            return invocation.scope ? { kind: "concurrency" } : queued(invocation, signal);
        case "suspended":
            return suspended(invocation, signal);
        case "running":
            return running(invocation, signal);
        case "scheduled":
            return { kind: "scheduled", at: parseTime(invocation.scheduled_start_at) };
        case "backing-off":
            return {
                kind: "retry",
                at: parseTime(invocation.next_retry_at),
                isLimited: invocation.retries_limited ?? false,
                failure: splitFailure(invocation.last_failure ?? "").message,
                deployment: invocation.last_attempt_deployment_id ?? invocation.pinned_deployment_id ?? null,
            };
        default:
            return { kind: invocation.status };
    }
}

async function queued(invocation: Invocation, signal: AbortSignal): Promise<Cause> {
    const key = invocation.target_service_key ?? "";
    const { holder, waiting } = await queueOf(invocation.target_service_name, key, signal);
    if (holder && holder !== invocation.id) return { kind: "holder", key, next: holder };
    return { kind: "queue", key, ahead: Math.max(0, waiting.indexOf(invocation.id)) };
}

/** The invocation that holds a key, and the first 101 that wait for it, in their order. */
export async function queueOf(
    service: string,
    key: string,
    signal: AbortSignal,
): Promise<{ holder: string | null; waiting: string[] }> {
    const [[holder], queue] = await Promise.all([
        rows<{ invocation_id?: string }>(
            sql`select invocation_id from sys_keyed_service_status where service_name = ${service} and service_key = ${key}`,
            { signal },
        ),
        rows<{ id: string }>(
            sql`select id, sequence_number from sys_inbox where service_name = ${service} and service_key = ${key} order by sequence_number limit 101`,
            { signal },
        ),
    ]);
    return { holder: holder?.invocation_id ?? null, waiting: queue.map((row) => row.id) };
}

async function suspended(invocation: Invocation, signal: AbortSignal): Promise<Cause> {
    const awaited = completionsIn(invocation.suspended_waiting_future_json);
    if (awaited.length === 0) return { kind: "awakeable" };
    const open = (await openSteps(invocation, signal)).filter((step) => awaited.includes(step.completion ?? -1));
    const step = open.find((step) => step.kind !== "Sleep") ?? open[0];
    return step ? causeOfStep(invocation.id, step) : { kind: "awakeable" };
}

/** A handler that waits stays connected until its inactivity timeout. */
async function running(invocation: Invocation, signal: AbortSignal): Promise<Cause> {
    const open = await openSteps(invocation, signal);
    const run = open.find((step) => step.kind === "Run");
    if (run) return run.name ? { kind: "working", name: run.name } : { kind: "running" };
    const step = open.find((step) => step.kind !== "Sleep") ?? open[0];
    return step ? causeOfStep(invocation.id, step) : { kind: "running" };
}

/** Steps without a result. They are among the latest ones, as a rule. */
async function openSteps(invocation: Invocation, signal: AbortSignal): Promise<Step[]> {
    const entries = await rows<Journal["entries"][number]>(
        sql`select index, entry_type, name, appended_at, invoked_target, entry_lite_json from sys_journal where id = ${invocation.id} order by index desc limit 1000`,
        { signal },
    );
    return toSteps({ entries: entries.reverse(), events: [] }).filter((step) => step.end === null);
}

async function causeOfStep(id: string, step: Step): Promise<Cause> {
    if (step.kind === "Sleep") return { kind: "sleep", at: step.wakeUp };
    if (step.kind === "GetPromise") return { kind: "promise", name: step.name };
    const next = step.kind === "Call" || step.kind === "AttachInvocation" ? await calleeOf(id, step) : null;
    return next ? { kind: "callee", next } : { kind: "step", name: step.name || step.kind };
}

/** Completion ids in a tree of futures, at any depth. */
export function completionsIn(json: string | null | undefined): number[] {
    return [...(json ?? "").matchAll(/"CompletionId":(\d+)/g)].map((match) => Number(match[1]));
}
