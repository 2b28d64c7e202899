/**
 * Work on many invocations: checks, moves, and actions on all that match a filter.
 *
 * The server stores no job, so the browser pages through the invocations. A job continues while the user visits other
 * pages, and ends with the tab. Start at [`startCheck`], [`startMove`] and [`startChange`].
 */
import { type Signal, signal } from "@preact/signals";
import type * as api from "../../../api";
import { getJson, route } from "../lib/api";
import { persistently } from "../lib/resource";
import { type Action, type Decision, type Deployment, actOnAll } from "./invocations";
import { type Counted, type Criteria, type Match, type SearchStatus, countMatches, pagesOf } from "./search";

/**
 * `differs` is completed, and would now have another result. `refused` has passed the check, if there was one, but was not
 * changed. `spared` was left unchanged on purpose. `skipped` has no journal any more.
 */
export type Outcome = "passed" | "differs" | "incompatible" | "unknown" | "refused" | "spared" | "skipped";

/** Why an edit that no replay can see could harm an invocation. */
export type Doubt = NonNullable<api.ReplayResult["doubts"]>[number];

export interface Result {
    id: string;
    outcome: Outcome;
    target?: string | null;
    /** The index in the journal of the first step that differs. */
    step?: number | null;
    reason?: string | null;
    /** The reason without IDs and numbers. */
    cause?: string | null;
    /** The error of the SDK. */
    message?: string | null;
    doubts?: Doubt[];
}

/** Invocations of one handler that did not pass for the same reason. */
export interface Problem {
    /** What they have in common. */
    cause: string;
    count: number;
    /** The first [`maxExamples`] or [`maxSpared`]. */
    examples: [Result, ...Result[]];
}

export interface Job {
    kind: "check" | "move" | "dry-run" | Action;
    /** Null until the invocations are counted. */
    total: number | null;
    done: number;
    counts: Record<Outcome, number>;
    /** The first [`maxProblems`], the most frequent first. */
    problems: Problem[];
    /** The handlers whose invocations have passed with a doubt. */
    doubts: Partial<Record<Doubt, Set<string>>>;
    state: "running" | "stopping" | "stopped" | "ended";
    error: Error | null;
    stop: () => void;
}

export const maxProblems = 50;
const maxExamples = 3;
/** Each may need a cancellation of its own. */
const maxSpared = 200;
/** The most invocations in one request for replays or moves. */
const replayBatch = 100;
const changeBatch = 1000;
/** The server plans each tree again before it applies an answer. */
const answerBatch = 250;

const jobs = new Map<string, Signal<Job | null>>();

function jobOf(name: string): Signal<Job | null> {
    const known = jobs.get(name) ?? signal<Job | null>(null);
    jobs.set(name, known);
    return known;
}

/** The last check against a deployment. */
export const checkOf = (deployment: string) => jobOf(`check:${deployment}`);
/** The last move away from a deployment. */
export const moveFrom = (deployment: string) => jobOf(`move:${deployment}`);
/** The last action on all invocations of a filter. */
export const lastChange = jobOf("change");

export const isActive = (job: Job | null) => job?.state === "running" || job?.state === "stopping";

interface Work<Item> {
    kind: Job["kind"];
    find: (signal: AbortSignal) => Promise<{ total: number; pages: AsyncIterable<Item[]> | Item[][] }>;
    batchSize: number;
    perform: (batch: Item[]) => Promise<Result[]>;
}

async function run<Item>(shown: Signal<Job | null>, { kind, find, batchSize, perform }: Work<Item>) {
    if (isActive(shown.peek())) return;
    const stopping = new AbortController();
    const { signal } = stopping;
    const report = (changes: Partial<Job>) => {
        job = { ...job, ...changes };
        shown.value = job;
    };
    const stop = () => {
        stopping.abort();
        report({ state: "stopping" });
    };
    const counts = { passed: 0, differs: 0, incompatible: 0, unknown: 0, refused: 0, spared: 0, skipped: 0 };
    let job: Job = {
        kind,
        total: null,
        done: 0,
        counts,
        problems: [],
        doubts: {},
        state: "running",
        error: null,
        stop,
    };
    report({});
    try {
        const { total, pages } = await find(signal);
        report({ total });
        for await (const page of pages) {
            for (let at = 0; at < page.length; at += batchSize) {
                signal.throwIfAborted();
                // A request that was sent is not aborted, so that its changes are counted.
                const results = await persistently(() => perform(page.slice(at, at + batchSize)), signal);
                report(added(job, results));
            }
        }
        // Some may have stopped matching since they were counted.
        report({ state: "ended", total: job.done });
    } catch (error) {
        report({ state: "stopped", error: error === signal.reason ? null : (error as Error) });
    }
}

async function matchesOf(searches: Criteria[], signal: AbortSignal) {
    const all: Counted[] = [];
    for (const criteria of searches) all.push(await countMatches(criteria, signal));
    async function* pages() {
        for (const counted of all) yield* pagesOf(counted, signal);
    }
    return { total: all.reduce((sum, { count }) => sum + count, 0), pages: pages() };
}

function added(job: Job, results: Result[]): Partial<Job> {
    const counts = { ...job.counts };
    for (const { outcome } of results) counts[outcome] += 1;
    const problems = new Map(job.problems.map((problem) => [problem.cause, problem]));
    for (const result of results.filter(({ outcome }) => outcome !== "passed" && outcome !== "skipped")) {
        const cause = causeOf(result);
        const known = problems.get(cause);
        if (known) {
            const examples: Problem["examples"] =
                known.count < (result.outcome === "spared" ? maxSpared : maxExamples)
                    ? [...known.examples, result]
                    : known.examples;
            problems.set(cause, { cause, count: known.count + 1, examples });
        } else if (problems.size < maxProblems) {
            problems.set(cause, { cause, count: 1, examples: [result] });
        }
    }
    const sorted = [...problems.values()].sort((a, b) => b.count - a.count);
    return { done: job.done + results.length, counts, problems: sorted, doubts: addedDoubts(job, results) };
}

function addedDoubts(job: Job, results: Result[]): Job["doubts"] {
    const handlers = { ...job.doubts };
    for (const { target, doubts = [] } of results.filter(({ outcome }) => outcome === "passed")) {
        for (const doubt of doubts) handlers[doubt] = new Set(handlers[doubt]).add(handlerOf(target ?? ""));
    }
    return handlers;
}

/** `Service/handler`, without the key. */
export const handlerOf = (target: string) => target.replace(/\/.*\//s, "/");

/** Only replays have a `cause`. Other refusals differ in the ID that they name. */
function causeOf({ id, target, outcome, step, cause, reason }: Result): string {
    return JSON.stringify([handlerOf(target ?? ""), outcome, step, cause ?? reason?.replaceAll(id, "*")]);
}

type Replayed = api.ReplayResult;

async function replay(url: string, batch: Match[], options: object = {}): Promise<Result[]> {
    const body = { invocation_ids: batch.map(({ id }) => id), ...options };
    // The server starts replays for 30 s, and each may take as long again.
    const { results } = await getJson<{ results: Replayed[] }>(url, { method: "POST", body, timeout: 90_000 });
    return results.map(({ invocation_id: id, verdict, moved, other_result: differs, ...rest }) => {
        if (rest.target === null) return { id, outcome: "skipped" };
        if (verdict !== "compatible") return { id, outcome: verdict, ...rest };
        if (differs && moved === undefined) return { id, outcome: "differs", ...rest };
        return { id, outcome: moved === false ? "refused" : "passed", ...rest };
    });
}

/** Replays the journals of some services against a deployment. */
export function startCheck(deployment: string, services: string[], only?: SearchStatus): Promise<void> {
    return run<Match>(checkOf(deployment), {
        kind: "check",
        find: (signal) =>
            matchesOf(
                services.map((service) => ({ service, statuses: only && [only] })),
                signal,
            ),
        batchSize: replayBatch,
        perform: async (batch) => {
            const url = route("api", "v1", "deployments", deployment, "replays");
            const kept = batch.filter((row) => row.journal_size > 0);
            const gone = batch.filter((row) => row.journal_size === 0);
            const results = kept.length > 0 ? await replay(url, kept) : [];
            return [...results, ...gone.map(({ id }): Result => ({ id, outcome: "skipped" }))];
        },
    });
}

export interface MoveOptions {
    dryRun: boolean;
    /** Also moves invocations that wait for an awakeable. */
    force: boolean;
    /** Also moves those with a running attempt, whose step then runs again. */
    interrupt: boolean;
    /** Resumes the paused ones after their move. */
    resume: boolean;
}

/** Moves the unfinished invocations of a deployment whose journals pass the check. */
export function startMove(from: string, to: string, { dryRun, ...options }: MoveOptions): Promise<void> {
    const url = route("api", "v1", "deployments", to, "moves");
    return run<Match>(moveFrom(from), {
        kind: dryRun ? "dry-run" : "move",
        find: (signal) => matchesOf([{ deployment: from, statuses: ["unfinished"] }], signal),
        batchSize: replayBatch,
        perform: (batch) => replay(url, batch, { dry_run: dryRun, ...options }),
    });
}

/** Performs an action on the invocations of a plan that the user has confirmed, in their order. */
export function startChange(ids: string[], action: Action, deployment: Deployment, decision?: Decision): Promise<void> {
    return run(lastChange, {
        kind: action,
        find: async () => ({ total: ids.length, pages: [ids] }),
        batchSize: decision?.answer ? answerBatch : changeBatch,
        perform: async (batch) => {
            const { failed } = await actOnAll(batch, action, deployment, decision);
            const refusals = new Map(failed.map((refusal) => [refusal.invocation_id, refusal]));
            return batch.map((id) => {
                const refusal = refusals.get(id);
                if (!refusal) return { id, outcome: "passed" };
                return { id, reason: refusal.error, outcome: refusal.isSpared ? "spared" : "refused" };
            });
        },
    });
}
