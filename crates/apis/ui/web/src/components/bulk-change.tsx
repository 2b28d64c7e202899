/** An action on all invocations that match: shows its plan, asks, and shows the progress. */
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import type { Action, Deployment } from "../data/invocations";
import { isActive, lastChange, startChange } from "../data/jobs";
import { type Plan, limitedTo, loadPlan } from "../data/plans";
import type { Criteria } from "../data/search";
import { messages } from "../i18n";
import { Note } from "./basics";
import { toast } from "./dialog";
import { askBefore } from "./invocation-actions";
import { JobProgress } from "./job";
import { describeError } from "./loaded";
import { PlanView } from "./plan";
import type { OnAbandoned } from "./questions";
import { decisions, explainEmpty, refreshCounts } from "./recovery";

/** Resolves to null if the user declines. */
export type Ask = (
    count: number,
    details: ComponentChildren,
) => Promise<{ deployment: Deployment; check?: boolean } | null>;

/** What the page has shown of the matches. */
export interface Shown {
    /** Set if the page lists them all. */
    ids?: ReadonlySet<string>;
    /** How many it lists or counts. */
    count: number;
    /** The conditions, in words. */
    filters?: string[];
}

/** The matches that the server has examined, while a plan loads. */
const examined = signal<number | null>(null);

/** `subject` identifies the invocations: a plan for an earlier one must not lead to a question. */
export function useBulkChange(subject: string) {
    const [counting, setCounting] = useState<Action | null>(null);
    const leaving = useMemo(() => new AbortController(), [subject]);
    useEffect(() => () => leaving.abort(), [leaving]);
    const perform = async (action: Action, criteria: Criteria, ask: Ask, shown: Shown) => {
        setCounting(action);
        const onProgress = (matches: number) => (examined.value = matches);
        onProgress(0);
        const whole = await loadPlan(action, criteria, leaving.signal, onProgress).catch((error: Error) => {
            if (!leaving.signal.aborted) toast(describeError(error), "red");
        });
        setCounting(null);
        examined.value = null;
        if (!whole) return;
        // A repair also restarts the callers of its matches, so it cannot be limited to the rows of a list.
        const plan = shown.ids && action !== "repair" ? limitedTo(whole, shown.ids) : whole;
        const onAbandoned: OnAbandoned = (calls, decided) => {
            // A call that waits for a key starts after its holder, and so has to be cancelled before it.
            const waitingFirst = calls.toSorted((a, b) => Number(!a.behind) - Number(!b.behind));
            const ids = [...new Set(waitingFirst.map(({ id, behind }) => (decided === "resume" && behind) || id))];
            const askToCancel: Ask = (count) => askBefore("cancel", messages.value.invocations.shown(count));
            change(ids, decided, decided === "resume" ? ask : askToCancel);
        };
        if (plan.ids.length === 0) return explainEmpty(plan, onAbandoned);
        const details = (
            <>
                <Difference shown={shown} plan={plan} unchanged={whole.ids.length - plan.ids.length} />
                <PlanView plan={plan} incident={criteria.incident} {...decisions} onAbandoned={onAbandoned} />
            </>
        );
        await change(plan.ids, action, ask, details);
    };
    return { counting, isBlocked: examined.value !== null || isActive(lastChange.value), perform };
}

/** Names the filters, and says how the matches differ from those that the page has shown. */
function Difference({ shown, plan, unchanged }: { shown: Shown; plan: Plan; unchanged: number }) {
    const t = messages.value.jobs;
    const isLimited = shown.ids !== undefined && plan.action !== "repair";
    return (
        <>
            {shown.filters && <p>{t.filters(shown.filters.join(" · "))}</p>}
            {unchanged > 0 && <Note>{t.unshownStay(unchanged)}</Note>}
            {!isLimited && plan.matches > shown.count && (
                <Note tone="amber">{t.unshownChange(shown.count, plan.matches)}</Note>
            )}
        </>
    );
}

async function change(ids: string[], action: Action, ask: Ask, details?: ComponentChildren) {
    const answer = await ask(ids.length, details);
    if (!answer) return;
    await startChange(ids, action, answer.deployment, { check: answer.check });
    refreshCounts();
}

/** Not part of a list, which disappears with its last row. */
export function ChangeProgress() {
    const job = lastChange.value;
    const close = () => {
        lastChange.value = null;
    };
    if (examined.value !== null)
        return (
            <section class="card">
                <div class="body" role="status">
                    {messages.value.plans.planning(examined.value)}
                </div>
            </section>
        );
    return (
        job && (
            <section class="card">
                <div class="body">
                    <JobProgress job={job} onClose={close} />
                </div>
            </section>
        )
    );
}
