/** Finds invocations by a name, a status, a service or a deployment. Start at [`findNewest`] and [`countMatches`]. */
import type * as api from "../../../api";
import type { Narrow } from "../lib/narrow";
import { type RequestOptions, getJson, route } from "../lib/api";
import { type Period, toParameters } from "../lib/period";
import { persistently } from "../lib/resource";
import { type Status, createdAt, newestFirst, withDetails } from "./invocations";

export type SearchStatus = Status | "unfinished" | "succeeded" | "failed";

/** All fields must match. Empty ones match everything. The period is that of the creation. */
export interface Criteria extends Partial<Period> {
    /** An ID, a key, an idempotency key, the value of a label, or `name=value`. */
    name?: string;
    service?: string;
    handler?: string;
    key?: string;
    scope?: string;
    deployment?: string;
    incident?: string;
    /** One of them. Several must all be statuses of unfinished invocations. */
    statuses?: SearchStatus[];
}

export type Match = Narrow<api.FoundInvocation, { status: Status }>;
type Answer = Narrow<api.InvocationSearch, { invocations: Match[] }>;

type More = Record<string, string | null | undefined>;

/** The query of a search or a plan, without the statuses. Both must select the same invocations. */
export function toSearch(criteria: Criteria, more: More): URLSearchParams {
    const { name: q, service, handler, key, scope, deployment, incident } = criteria;
    const search = new URLSearchParams();
    const parameters = { q, key, scope, service, handler, deployment, incident, ...toParameters(criteria), ...more };
    for (const [parameter, value] of Object.entries(parameters)) {
        if (value) search.set(parameter, value);
    }
    return search;
}

function ask(criteria: Criteria, more: More, options: RequestOptions) {
    return getJson<Answer>(`${route("api", "v1", "invocations")}?${toSearch(criteria, more)}`, options);
}

export interface Newest {
    rows: Match[];
    /** Whether there may be further matches. */
    isPartial: boolean;
    /** The number of all matches, if it is known. */
    count: number | null;
}

/** The newest matches. Without a name or a key, the server reads all invocations: never call this on a timer. */
export async function findNewest(criteria: Criteria, limit: number, options: RequestOptions): Promise<Newest> {
    const statuses = criteria.statuses ?? [undefined];
    const answers = await Promise.all(statuses.map((status) => ask(criteria, { status, limit: `${limit}` }, options)));
    // An invocation can change its status between two answers.
    const found = new Map(answers.flatMap((answer) => answer.invocations).map((row) => [row.id, row]));
    const rows = [...found.values()].sort(newestFirst);
    const hasOlder = ({ invocations, count }: Answer) => invocations.length < (count ?? 0);
    const complete = answers.every((answer) => answer.complete);
    return {
        rows: await withDetails(rows.slice(0, limit), options.signal),
        isPartial: !complete || rows.length > limit || answers.some(hasOlder),
        count: complete ? total(answers) : null,
    };
}

const total = (answers: Answer[]) => answers.reduce((sum, answer) => sum + (answer.count ?? 0), 0);

/** The matches at one moment. */
export interface Counted {
    criteria: Criteria;
    count: number;
    /** When the newest one was created. Later ones were not counted, so [`pagesOf`] leaves them out. */
    newest: number;
}

const timeout = 60_000;
const pageSize = 1000;

export async function countMatches(criteria: Criteria, signal: AbortSignal): Promise<Counted> {
    const count = (status: SearchStatus | undefined) =>
        persistently(() => ask(criteria, { status, limit: "1" }, { signal, timeout }), signal);
    const answers = await Promise.all((criteria.statuses ?? [undefined]).map(count));
    const newest = Math.max(0, ...answers.flatMap((answer) => answer.invocations).map(createdAt));
    return { criteria, count: total(answers), newest };
}

/** All matches in pages of up to 1000. One pass in the order of their IDs finds each once, even if its status changes. */
export async function* pagesOf({ criteria, count, newest }: Counted, signal: AbortSignal): AsyncGenerator<Match[]> {
    if (count === 0) return;
    const { statuses = [] } = criteria;
    const status = statuses.length > 1 ? "unfinished" : statuses[0];
    const isWanted = (row: Match) =>
        createdAt(row) <= newest && (statuses.length <= 1 || statuses.includes(row.status));
    let after: string | null = null;
    do {
        const more = { status, order: "id", limit: `${pageSize}`, after };
        const page: Answer = await persistently(() => ask(criteria, more, { signal, timeout }), signal);
        yield page.invocations.filter(isWanted);
        after = page.next;
    } while (after !== null);
}
