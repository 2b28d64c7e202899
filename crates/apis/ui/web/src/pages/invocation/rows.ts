/** The rows of the timeline: steps, with the steps of opened calls below them. */
import { type Invocation, isFinal } from "../../data/invocations";
import { type Failure, type Journal, type Step, toSteps } from "../../data/journal";
import { parseTime } from "../../lib/format";
import type { Span } from "../../lib/time-scale";

export interface Recorded {
    invocation: Invocation;
    journal: Journal;
    /** The IDs of the awakeables for which it waits. The journal has no entry for them yet. */
    awakeables?: string[];
}

export interface StepRow {
    kind: "step";
    key: string;
    depth: number;
    owner: Invocation;
    step: Step;
    /** Whether its attempts fail at present. */
    failing: boolean;
}

/** Stands for the steps of an opened call until they are loaded. */
export interface NoteRow {
    kind: "loading" | "gone";
    key: string;
    depth: number;
}

export type Row = StepRow | NoteRow;

/** Opened calls by the key of their row. Undefined while they load, null if there is no such invocation. */
export type Callees = ReadonlyMap<string, Recorded | null | undefined>;

const maxDepth = 10;

export function toRows({ invocation, journal, awakeables = [] }: Recorded, opened: Callees, depth = 0): Row[] {
    const pending = journal.more ? [] : awakeables.map((id, at) => pendingAwakeable(id, at, journal));
    return [...stepsOf(invocation, journal), ...pending].flatMap((step): Row[] => {
        const key = `${invocation.id}:${step.index}`;
        const row: StepRow = {
            kind: "step",
            key,
            depth,
            owner: invocation,
            step,
            failing: isFailing(invocation, step),
        };
        if (!opened.has(key) || depth >= maxDepth) return [row];
        const callee = opened.get(key);
        if (callee) return [row, ...toRows(callee, opened, depth + 1)];
        return [row, { kind: callee === null ? "gone" : "loading", key: `${key}:note`, depth: depth + 1 }];
    });
}

const retries = ["backing-off", "paused", "running"];

function isFailing(invocation: Invocation, step: Step): boolean {
    return step.end === null && step.failures.length > 0 && retries.includes(invocation.status);
}

/** Adds steps for attempts that failed outside of any step, such as when the service was down. */
function stepsOf(invocation: Invocation, journal: Journal): Step[] {
    const steps = toSteps(journal).flatMap((step, index, all) => {
        const { end } = step;
        if (end === null && isFinal(invocation) && !journal.more) {
            const ended = parseTime(invocation.completed_at ?? invocation.modified_at) ?? 0;
            return [{ ...step, end: Math.max(ended, step.begin), isAbandoned: true }];
        }
        const later = end === null ? [] : step.failures.filter((failure) => failure.at > end);
        if (later.length === 0) return [step];
        const next = all[index + 1]?.begin ?? endOfAttempts(invocation, later);
        return [
            { ...step, failures: step.failures.filter((failure) => !later.includes(failure)) },
            failedAttempts(step.index, later, next),
        ];
    });
    const fails = (invocation.status === "backing-off" || invocation.status === "paused") && invocation.last_failure;
    if (!fails || steps.some((step) => isFailing(invocation, step))) return steps;
    const begin = parseTime(invocation.last_start_at) ?? parseTime(invocation.modified_at) ?? 0;
    const failure = { at: begin, code: null, documented: "", message: invocation.last_failure ?? "", stack: null };
    return [...steps, failedAttempts(steps.at(-1)?.index ?? -1, [failure], null)];
}

/** Null while the attempts fail. */
function endOfAttempts(invocation: Invocation, failures: Failure[]): number | null {
    if (retries.includes(invocation.status)) return null;
    return parseTime(invocation.completed_at) ?? failures.at(-1)?.at ?? null;
}

function failedAttempts(after: number, failures: Failure[], end: number | null): Step {
    return {
        // Negative, because it is not in the journal.
        index: -2 - after,
        kind: "Attempt",
        name: "",
        begin: failures[0]?.at ?? 0,
        end,
        failed: false,
        completion: null,
        resultIndex: null,
        wakeUp: null,
        callee: null,
        calleeIndex: null,
        failures,
    };
}

/** Below the indexes of failed attempts. */
const firstPendingIndex = -1e9;

function pendingAwakeable(id: string, at: number, { entries }: Journal): Step {
    const begin = parseTime(entries.at(-1)?.appended_at) ?? 0;
    return { ...failedAttempts(0, [], null), index: firstPendingIndex - at, kind: "Awakeable", name: id, begin };
}

/** From the first to the last moment that is shown. */
export function spanOf(invocation: Invocation, rows: Row[], now: number): Span {
    const steps = rows.flatMap((row) => (row.kind === "step" ? [row.step] : []));
    const start = parseTime(invocation.running_at) ?? parseTime(invocation.created_at) ?? now;
    const end =
        invocation.status === "completed" ? (parseTime(invocation.completed_at ?? invocation.modified_at) ?? now) : now;
    let from = start;
    let to = end;
    for (const step of steps) {
        // The input is stored when the invocation is accepted, maybe long before it starts.
        if (step.kind !== "Input") from = Math.min(from, step.begin);
        to = Math.max(to, step.end ?? step.begin);
    }
    return { from, to: Math.max(to, from + 1) };
}

/** Times in which a handler works, and the moments at which something happens. */
export function busyTimes(rows: Row[], now: number): Span[] {
    return rows.flatMap((row): Span[] => {
        if (row.kind !== "step") return [];
        const { kind, begin, end } = row.step;
        const until = end ?? now;
        if (kind === "Run" || row.failing) return [{ from: begin, to: until }];
        return [begin, until].map((at) => ({ from: at, to: at }));
    });
}
