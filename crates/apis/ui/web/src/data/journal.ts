/**
 * The journal of an invocation and the steps in it.
 *
 * A command and the notification of its result are two entries with a common completion id: their
 * times are the begin and the end of one [`Step`]. Start at [`toSteps`].
 */
import { nullOn, route, rows, sql } from "../lib/api";
import { parseTime } from "../lib/format";
import { failureBeforeRestart } from "../lib/server-texts";
import { useResource } from "../lib/resource";
import { type Payload, fromBytes, readPayload } from "../values/payload";
import { type Summary, shownStatus } from "./invocations";

export interface Entry {
    index: number;
    entry_type: string;
    name?: string | null;
    appended_at: string;
    raw_length?: number;
    invoked_target?: string | null;
    entry_lite_json?: string | null;
}

export interface JournalEvent {
    after_journal_entry_index?: number;
    appended_at: string;
    event_type: string;
    event_json: string;
}

export interface Journal {
    entries: Entry[];
    events: JournalEvent[];
    /** Whether there are entries after these. */
    more: boolean;
}

/** The first entries are shown soon. Who asks for more may want all of them. */
const firstPage = 1000;
const laterPages = 5000;

/** Only the restart of a workflow changes entries, so a refresh reads only those that follow. Keyed by invocation. */
const known = new Map<string, Entry[]>();
const maxKnown = 50;

/** Reads the entries after those that are known. */
export async function loadJournal(id: string, signal: AbortSignal): Promise<Journal> {
    const before = known.get(id) ?? [];
    // The last one is read again, which shows whether a restart has dropped it.
    const last = before.at(-1);
    const pageSize = last ? laterPages : firstPage;
    const [found, events] = await Promise.all([
        rows<Entry>(
            sql`select index, entry_type, name, appended_at, raw_length, invoked_target, entry_lite_json from sys_journal
 where id = ${id} and index >= ${last?.index ?? 0} order by index limit ${pageSize + 1}`,
            { signal },
        ),
        rows<JournalEvent>(
            sql`select after_journal_entry_index, appended_at, event_type, event_json from sys_journal_events where id = ${id} limit 1000`,
            { signal },
        ),
    ]);
    if (last && JSON.stringify(found[0]) !== JSON.stringify(last)) {
        known.delete(id);
        return loadJournal(id, signal);
    }
    const entries = [...before.slice(0, -1), ...found.slice(0, pageSize)];
    for (const old of known.keys()) {
        if (known.size < maxKnown) break;
        known.delete(old);
    }
    known.set(id, entries);
    return { entries, events, more: found.length > pageSize };
}

/** The entries read so far. `reload` reads those that follow. */
export function useJournal(id: string) {
    return useResource(`journal:${id}`, (signal) => loadJournal(id, signal));
}

/** Reads the whole journal. */
export async function getJournalBytes(id: string, signal: AbortSignal): Promise<number> {
    const [row] = await rows<{ bytes?: number }>(
        sql`select sum(raw_length) as bytes from sys_journal where id = ${id}`,
        { signal },
    );
    return row?.bytes ?? 0;
}

/** The size of a journal. The server is asked only if a part of it is not loaded. */
export function useJournalBytes(id: string, journal: Journal | undefined): number | undefined {
    const { data } = useResource(journal?.more ? `journal-bytes:${id}` : null, (signal) => getJournalBytes(id, signal));
    return journal?.more ? data : journal?.entries.reduce((sum, entry) => sum + (entry.raw_length ?? 0), 0);
}

export interface Failure {
    at: number;
    code: number | null;
    /** Such as `RT0010`. */
    documented: string;
    message: string;
    stack: string | null;
}

export interface Step {
    /** Index of the entry in the journal. */
    index: number;
    /** `Run`, `Sleep`, `Call` and so on: the name of the command. */
    kind: string;
    /** What the user calls it: the name of a run, the target of a call, the key of a state. */
    name: string;
    begin: number;
    /** Null while there is no result. */
    end: number | null;
    /** It has no result, and `end` is the end of its invocation. */
    isAbandoned?: boolean;
    failed: boolean;
    /** The id under which its result arrives. */
    completion: number | null;
    /** Index of the entry with the result. */
    resultIndex: number | null;
    wakeUp: number | null;
    callee: string | null;
    /** Index of the entry that tells the id of the callee. */
    calleeIndex: number | null;
    /** Recorded failures of attempts at this step, without repetitions. */
    failures: Failure[];
}

type Body = Record<string, unknown>;

interface Lite {
    Command?: Record<string, Body>;
    Notification?: { ty: unknown; id: Record<string, number | string>; result: string };
}

function parse<T>(text: string | null | undefined): T | null {
    try {
        return text ? (JSON.parse(text) as T) : null;
    } catch {
        return null;
    }
}

const text = (value: unknown) => (typeof value === "string" ? value : "");
const number = (value: unknown) => (typeof value === "number" ? value : null);
/** A handler can sleep until a time that `Date` and `Intl` reject with an exception. */
const time = (value: unknown) => (typeof value === "number" ? Math.min(value, Date.UTC(9999, 11, 31)) : null);

function toStep(entry: Entry, kind: string, body: Body): Step {
    const begin = parseTime(entry.appended_at) ?? 0;
    const completion = number(body.result_completion_id) ?? number(body.completion_id);
    // Of an invocation that it attaches to.
    const target = body.target as Body | undefined;
    return {
        index: entry.index,
        kind,
        name: entry.name || entry.invoked_target || text(body.key) || text(body.id),
        begin,
        end: completion === null ? begin : null,
        failed: body.result === "Failure",
        completion,
        resultIndex: null,
        wakeUp: kind === "Sleep" ? time(body.wake_up_time) : null,
        callee: text(body.invocation_id) || text(body.target_invocation_id) || text(target?.InvocationId) || null,
        calleeIndex: null,
        failures: [],
    };
}

/** Signals below this index have a meaning of their own; 1 is the cancellation. */
const firstAwakeable = 17;

function toSignal(entry: Entry, id: Record<string, number | string>, failed: boolean): Step {
    const index = number(id.SignalIndex);
    const kind = index === 1 ? "Cancellation" : index !== null && index >= firstAwakeable ? "Awakeable" : "Signal";
    const step = toStep(entry, kind, {});
    return { ...step, name: text(id.SignalName), failed, resultIndex: entry.index };
}

export function toSteps({ entries, events }: Pick<Journal, "entries" | "events">): Step[] {
    const steps: Step[] = [];
    const commands: Step[] = [];
    const waiting = new Map<number, Step>();
    const callees = new Map<number, Step>();
    for (const entry of entries) {
        const lite = parse<Lite>(entry.entry_lite_json);
        const [type, kind = ""] = entry.entry_type.split(": ");
        if (type === "Command") {
            const body = lite?.Command?.[kind] ?? {};
            const step = toStep(entry, kind, body);
            if (step.completion !== null) waiting.set(step.completion, step);
            const callee = number(body.invocation_id_completion_id);
            if (callee !== null) callees.set(callee, step);
            steps.push(step);
            commands.push(step);
        } else if (lite?.Notification) {
            const { id, result } = lite.Notification;
            const completion = number(id.CompletionId);
            const called = completion === null ? undefined : callees.get(completion);
            const step = completion === null ? undefined : waiting.get(completion);
            if (called) called.calleeIndex = entry.index;
            else if (step) {
                step.end = parseTime(entry.appended_at);
                step.failed = result === "Failure";
                step.resultIndex = entry.index;
            } else if (completion === null) steps.push(toSignal(entry, id, result === "Failure"));
        }
    }
    for (const event of events) attach(event, commands);
    return steps;
}

/** The failures with which a workflow had ended before it was restarted, the oldest first. */
export function earlierFailures(journal: Journal | undefined): Pick<Failure, "at" | "message">[] {
    const failures = (journal?.events ?? []).flatMap((event) => {
        const message = failureBeforeRestart(text(parse<Body>(event.event_json)?.error_message));
        if (event.event_type !== "TransientError" || message === null) return [];
        return { at: parseTime(event.appended_at) ?? 0, message };
    });
    return failures.sort((a, b) => a.at - b.at);
}

/**
 * The attempts of an invocation, or 0 if nothing shows a failed one. Where the server has no count, the events give a
 * lower bound, because a failure that repeats is recorded once.
 */
export function countAttempts(
    invocation: Summary,
    events: JournalEvent[],
    retries = 0,
): { count: number; isExact: boolean } {
    const recorded = events.filter((event) => event.event_type === "TransientError").length;
    // The failure that pauses an invocation is part of the event of the pause.
    const pausing = events.filter((event) => parse<Body>(event.event_json)?.last_failure).length;
    const failed = Math.max(recorded, retries) + pausing;
    const hasAnother = ["running", "suspended", "succeeded", "failed"].includes(shownStatus(invocation));
    const count = failed > 0 ? failed + Number(hasAnother) : 0;
    // The leader counts only since the invocation was last resumed.
    const started = invocation.retry_count ?? 0;
    if (started > 0 && started >= count) return { count: started, isExact: true };
    return { count, isExact: count > 0 && retries >= recorded };
}

/** Adds a recorded failure to the step in which it happened, or to the last one before it. */
function attach(event: JournalEvent, commands: Step[]) {
    const body = parse<Body>(event.event_json);
    if (event.event_type !== "TransientError" || !body) return;
    if (failureBeforeRestart(text(body.error_message)) !== null) return;
    const related = number(body.related_command_index);
    const before = commands.findLast((command) => command.index <= (event.after_journal_entry_index ?? 0));
    const step = (related === null ? undefined : commands[related]) ?? before;
    step?.failures.push({
        at: parseTime(event.appended_at) ?? 0,
        code: number(body.error_code),
        documented: text(body.restate_doc_error_code),
        message: text(body.error_message),
        stack: text(body.error_stacktrace) || null,
    });
}

/** The id of a called invocation. Asks for it if the entry of the call does not have it. */
export async function calleeOf(id: string, step: Step): Promise<string | null> {
    if (step.callee || step.calleeIndex === null) return step.callee;
    const [row] = await rows<{ entry_json: string }>(
        sql`select entry_json from sys_journal where id = ${id} and index = ${step.calleeIndex} and raw_length < 1000`,
    );
    return /"invocation_id":"(inv_\w+)"/.exec(row?.entry_json ?? "")?.[1] ?? null;
}

export type Part = "input" | "output";

/** Which payloads the step of a kind has. */
export function partsOf(step: Step): Part[] {
    const inputs = ["Input", "Call", "OneWayCall", "SetState", "CompletePromise", "SendSignal", "CompleteAwakeable"];
    const outputs = ["Output", "GetEagerState", "GetEagerStateKeys"];
    const parts: Part[] = inputs.includes(step.kind) ? ["input"] : [];
    const hasOutput =
        outputs.includes(step.kind) ||
        (step.resultIndex !== null && step.kind !== "Sleep" && step.kind !== "Cancellation");
    return hasOutput ? [...parts, "output"] : parts;
}

/** Above this length the fallback through SQL would take too much memory. */
const maxFallbackBytes = 4_000_000;

/** The beginning of a payload. SQL has those that are not bytes, such as a failure. */
export async function loadPayload(
    id: string,
    step: Pick<Step, "index" | "resultIndex" | "failed">,
    part: Part,
    signal: AbortSignal,
): Promise<Payload> {
    const href = route("api", "v1", "invocations", id, "journal", step.index, part);
    // A failure has no bytes.
    const payload =
        step.failed && part === "output"
            ? null
            : await readPayload(href, signal).catch(nullOn("invocation-not-found", "payload-not-found"));
    if (payload) return payload;
    const index = part === "output" ? (step.resultIndex ?? step.index) : step.index;
    const [row] = await rows<{ entry_json: string }>(
        sql`select entry_json from sys_journal where id = ${id} and index = ${index} and raw_length < ${maxFallbackBytes}`,
        { signal },
    );
    return fromBytes(bytesIn(JSON.parse(row?.entry_json ?? "null")));
}

/** Finds the payload in an entry, where it is a list of numbers. A failure becomes its message. */
export function bytesIn(value: unknown): Uint8Array {
    if (typeof value !== "object" || value === null) return new Uint8Array();
    for (const [name, inner] of Object.entries(value)) {
        if (["payload", "parameter", "value", "Success"].includes(name) && Array.isArray(inner))
            return Uint8Array.from(inner as number[]);
        if (["Failure", "StateKeys", "state_keys"].includes(name))
            return new TextEncoder().encode(JSON.stringify(inner));
    }
    for (const inner of Object.values(value)) {
        const found = bytesIn(inner);
        if (found.length > 0) return found;
    }
    return new Uint8Array();
}
