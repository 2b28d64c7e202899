/** What an action would do to the invocations of a filter, as the server plans it. Start at [`loadPlan`]. */
import type * as api from "../../../api";
import { getJson, route } from "../lib/api";
import { persistently } from "../lib/resource";
import { type Action, type Decision, operationOf } from "./invocations";
import { loadJournal, toSteps } from "./journal";
import { type Criteria, countMatches, pagesOf, toSearch } from "./search";

type Page = api.Plan;
export type LeftOut = api.LeftOut;
export type PlannedStep = api.RepeatedStep;
export type Question = api.RepairQuestion;
export type Answer = api.RepairAnswer;
export type StepCount = api.StepCount;
type Planned = Criteria & Pick<Decision, "accept">;

/** The sum of all pages. */
export interface Plan {
    action: Action;
    /** In the order in which they have to be sent. */
    ids: string[];
    /** How many invocations match the filter. */
    matches: number;
    restarts: number;
    /** The finished ones first, then the most frequent. */
    steps: PlannedStep[];
    /** The steps whose results stay. */
    kept: PlannedStep[];
    keepsState: boolean;
    withoutKey: number;
    /** When the first journal expires, in milliseconds since 1970. */
    expiresAt: number;
    scopes: Set<string>;
    /** By shape, each with the trees of all pages. */
    questions: Map<string, Question>;
    /** The calls that a resume would let run although their callers no longer wait. The `ids` let none of them run. */
    abandoned: LeftOut[];
    /** The matches that no question covers. By reason, with the first [`maxLeftOut`] of each. */
    leftOut: Map<string, { count: number; examples: Page["left_out"] }>;
    incidents: Map<string, number>;
}

export const maxLeftOut = 20;

/** `onProgress` receives the number of matches that have been examined. */
export async function loadPlan(
    action: Action,
    criteria: Planned,
    signal: AbortSignal,
    onProgress?: (matches: number) => void,
): Promise<Plan> {
    const plan: Plan = {
        action,
        ids: [],
        matches: 0,
        restarts: 0,
        steps: [],
        kept: [],
        keepsState: false,
        withoutKey: 0,
        expiresAt: Infinity,
        scopes: new Set(),
        questions: new Map(),
        abandoned: [],
        leftOut: new Map(),
        incidents: new Map(),
    };
    const ranks = new Map<string, number>();
    let after: string | null = null;
    do {
        const page: Page = await getPage(action, criteria, after, signal);
        for (const { id, rank } of page.selected) ranks.set(id, Math.min(rank, ranks.get(id) ?? rank));
        plan.steps = sumSteps([...plan.steps, ...page.steps]);
        plan.kept = sumSteps([...plan.kept, ...(page.kept ?? [])]);
        for (const question of page.questions ?? []) {
            const known = plan.questions.get(question.shape);
            if (known) known.trees.push(...question.trees);
            else plan.questions.set(question.shape, question);
        }
        for (const call of page.abandoned ?? []) {
            plan.abandoned.push(call);
            ranks.delete(call.behind ?? call.id);
        }
        for (const left of page.left_out.filter(({ shape }) => !shape)) {
            const group = plan.leftOut.get(left.reason) ?? { count: 0, examples: [] };
            if (++group.count <= maxLeftOut) group.examples.push(left);
            plan.leftOut.set(left.reason, group);
        }
        for (const [id, count] of Object.entries(page.incidents))
            plan.incidents.set(id, count + (plan.incidents.get(id) ?? 0));
        for (const scope of page.scopes ?? []) plan.scopes.add(scope);
        plan.restarts += page.restarts;
        plan.keepsState ||= page.keeps_state;
        plan.withoutKey += page.without_key ?? 0;
        if (page.expires_at) plan.expiresAt = Math.min(plan.expiresAt, Date.parse(page.expires_at));
        plan.matches += page.matches;
        onProgress?.(plan.matches);
        after = page.next;
    } while (after !== null);
    plan.ids = [...ranks].sort((a, b) => a[1] - b[1]).map(([id]) => id);
    const listed = await listedBy(criteria, signal);
    return listed ? { ...limitedTo(plan, listed), matches: listed.size } : plan;
}

/** The part of a plan that changes only these invocations. */
export function limitedTo(plan: Plan, listed: ReadonlySet<string>): Plan {
    const ids = plan.ids.filter((id) => listed.has(id));
    const abandoned = plan.abandoned.filter(({ id, behind }) => listed.has(behind ?? id));
    return { ...plan, ids, abandoned };
}

interface Reaction {
    /** What a person accepts to restart all the same. */
    reason: string;
    facts: string;
}

/**
 * The facts, if a caller of this failed invocation may have undone its work, or has asked for it again. A restart would
 * then deliver it unpaid, or twice.
 */
export async function reactionOfCaller(id: string, signal?: AbortSignal): Promise<Reaction | undefined> {
    const search = new URLSearchParams({ q: id, status: "failed", replay: "false", accept: "cancelled" });
    const page = await getJson<Page>(`${route("api", "v1", "plans", "repair")}?${search}`, { signal });
    const [left] = page.left_out;
    if (left?.caller_went_on) return { reason: "went-on", facts: left.message };
    if (left?.accept?.includes("part-restarted")) return { reason: "part-restarted", facts: left.message };
    return undefined;
}

/** One ID for each tree of a question, in the order in which they have to be sent. */
export const treesOf = ({ trees }: Question): string[] => trees.toSorted((a, b) => a.rank - b.rank).map(({ id }) => id);

/** Counts equal steps together. The finished ones come first, then the most frequent. */
function sumSteps(steps: PlannedStep[]): PlannedStep[] {
    const sums = new Map<string, PlannedStep>();
    for (const step of steps) {
        const key = JSON.stringify([step.handler, step.name, step.finished]);
        sums.set(key, { ...step, count: step.count + (sums.get(key)?.count ?? 0) });
    }
    return [...sums.values()].sort((a, b) => Number(b.finished) - Number(a.finished) || b.count - a.count);
}

/** The kinds of steps that have an effect outside of their invocation. */
const effects = ["Run", "Call", "OneWayCall", "SendSignal", "CompleteAwakeable"];

/** The steps of a restart that keeps the journal up to and including the entry `from`. Reads the whole journal. */
export async function previewRestart(
    id: string,
    from: number,
    signal: AbortSignal,
): Promise<Pick<Plan, "steps" | "kept">> {
    let journal = await loadJournal(id, signal);
    while (journal.more) journal = await loadJournal(id, signal);
    const kept: PlannedStep[] = [];
    const repeated: PlannedStep[] = [];
    for (const { index, kind, name, end, failed } of toSteps(journal)) {
        if (!effects.includes(kind)) continue;
        const list = index <= from && end !== null ? kept : repeated;
        list.push({ handler: "", name: name || `#${index}`, finished: end !== null && !failed, count: 1 });
    }
    return { steps: sumSteps(repeated), kept: sumSteps(kept) };
}

function getPage(action: Action, criteria: Planned, after: string | null, signal: AbortSignal) {
    const { accept, statuses = [] } = criteria;
    const status = statuses.length > 1 ? "unfinished" : statuses[0];
    const search = toSearch(criteria, { status, after, accept });
    const url = `${route("api", "v1", "plans", operationOf(action))}?${search}`;
    return persistently(() => getJson<Page>(url, { signal, timeout: 60_000 }), signal);
}

/** An action must not reach beyond the list, but a plan has only one status. */
async function listedBy(criteria: Criteria, signal: AbortSignal): Promise<Set<string> | null> {
    if ((criteria.statuses?.length ?? 0) <= 1) return null;
    const listed = new Set<string>();
    for await (const page of pagesOf(await countMatches(criteria, signal), signal))
        for (const { id } of page) listed.add(id);
    return listed;
}
