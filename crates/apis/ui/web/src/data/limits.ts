/** Rules that limit when invocations start, and their use. */
import { getJson, route, rows, send } from "../lib/api";
import { parseTime } from "../lib/format";
import { useResource } from "../lib/resource";

export interface Rule {
    /** `*` or `scope[/level1[/level2]]`, where each part can be `*`, or a subject such as `service:Shop`. */
    pattern: string;
    concurrency?: number | null;
    /** Such as `100/second`. */
    rate?: string | null;
    /** A pause has created the rule, and the limits of the wider rule still apply. */
    inherits?: boolean;
    paused?: boolean;
    closed_until?: string | null;
    num_waiting?: number;
    description?: string | null;
    disabled: boolean;
    version: number;
    last_modified: string;
}

/** What a pattern names. A part is missing if the pattern has `*` for it, or does not mention it. */
export type Subject = Partial<Record<"service" | "key" | "scope" | "deployment", string>>;

export function subjectOf(pattern: string): Subject {
    const named = (part: string | undefined) => (part === "*" ? undefined : part);
    // A key can contain any character, also `/` and `@`.
    const [, kind, first = "", rest] = /^(?:(\w+):)?([^/]*)(?:\/(.*))?$/s.exec(pattern) ?? [];
    switch (kind) {
        case undefined:
            return { scope: named(first) };
        case "service":
            return { service: named(first) };
        case "deployment":
            return { deployment: named(first) };
        case "key": {
            const [service, scope] = first.split("@");
            return { service, scope, key: named(rest) };
        }
        default:
            return {};
    }
}

/** How much of a limit one scope uses. */
export interface Usage {
    scope: string;
    l1?: string | null;
    l2?: string | null;
    usage: number;
    concurrency_limit?: number | null;
    rule_pattern?: string | null;
    num_waiters: number;
}

export interface Limits {
    rules: Rule[];
    /** Those that wait or use most first. */
    usage: Usage[];
}

/** How many of the busiest scopes are loaded. */
export const maxScopes = 200;

export function loadRules(signal: AbortSignal): Promise<Rule[]> {
    return rows<Rule>(
        "select pattern, concurrency, rate, inherits, paused, closed_until, num_waiting, description, disabled, version, last_modified from sys_rules order by pattern",
        { signal },
    );
}

/** Both tables are in the memory of the leaders. */
export async function loadLimits(signal: AbortSignal): Promise<Limits> {
    const [rules, usage] = await Promise.all([
        loadRules(signal),
        rows<Usage>(
            `select scope, l1, l2, usage, concurrency_limit, rule_pattern, num_waiters from sys_user_limits order by num_waiters desc, usage desc limit ${maxScopes}`,
            { signal },
        ),
    ]);
    return { rules, usage };
}

/** Whether nothing starts at the moment. */
export const isPaused = ({ paused, closed_until }: Rule) =>
    Boolean(paused) || (parseTime(closed_until) ?? 0) > Date.now();

export function useLimits() {
    return useResource("limits", loadLimits, { every: 3000 });
}

export interface RuleDraft {
    pattern: string;
    concurrency: number | null;
    rate: string | null;
    /** Undefined leaves the pause as it is. */
    paused: boolean | undefined;
    description: string;
    disabled: boolean;
}

/**
 * Writes a rule unless another user changed it since `before`. Without `before`, it must not exist.
 * `force` stores a rule for a subject that the server does not know.
 */
export async function saveRule(draft: RuleDraft, before: Rule | null, { force = false } = {}) {
    const precondition = before ? { type: "matches", version: before.version } : { type: "does_not_exist" };
    const rule = { pattern: draft.pattern, ...changesOf(draft, before), precondition };
    await getJson(route("limits", "rules") + (force ? "?force=true" : ""), { method: "PATCH", body: [rule] });
}

/**
 * Only what the user has changed. An empty limit in a request exempts the subject from wider rules, so a pause must not
 * mention limits. Likewise, a new limit must not mention the pause, which would lose its end.
 */
function changesOf(draft: RuleDraft, before: Rule | null) {
    const { concurrency, rate, paused, description, disabled } = draft;
    const changes: Record<string, unknown> = {};
    const hasOtherLimits = concurrency !== (before?.concurrency ?? null) || rate !== (before?.rate ?? null);
    // A burst without a rate would be an error.
    const limits = rate ? { concurrency, rate } : { concurrency, rate, burst: null };
    if (hasOtherLimits || (!before && !paused)) changes.limits = limits;
    if (paused !== undefined) changes.paused = paused;
    // Resuming ends a pause of either kind.
    if (paused === false) changes.closed_until = null;
    if (description !== (before?.description ?? "")) changes.description = description || null;
    if (disabled !== (before?.disabled ?? false)) changes.disabled = disabled;
    return changes;
}

export async function deleteRule({ pattern, version }: Rule) {
    const body = [{ pattern, expected_version: version }];
    await send(route("limits", "rules", "bulk-delete"), { method: "POST", body });
}
