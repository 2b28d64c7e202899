/** An action on all invocations that match: counts them, asks, and shows the progress. */
import { useEffect, useMemo, useState } from "preact/hooks";
import type { Action, Deployment } from "../data/invocations";
import { isActive, lastChange, startChange } from "../data/jobs";
import { type Criteria, countMatches } from "../data/search";
import { messages } from "../i18n";
import { invalidate } from "../lib/resource";
import { toast } from "./dialog";
import { JobProgress } from "./job";
import { describeError } from "./loaded";

/** Resolves to null if the user declines. */
type Ask = (count: number) => Promise<{ deployment: Deployment } | null>;

/** `subject` identifies the invocations: a count for an earlier one must not lead to a question. */
export function useBulkChange(subject: string) {
    const [counting, setCounting] = useState<Action | null>(null);
    const leaving = useMemo(() => new AbortController(), [subject]);
    useEffect(() => () => leaving.abort(), [leaving]);
    const perform = async (action: Action, criteria: Criteria, ask: Ask) => {
        setCounting(action);
        const counted = await countMatches(criteria, leaving.signal).catch((error: Error) => {
            if (!leaving.signal.aborted) toast(describeError(error), "red");
        });
        setCounting(null);
        if (!counted) return;
        if (counted.count === 0) return toast(messages.value.jobs.noneMatches);
        const answer = await ask(counted.count);
        if (!answer) return;
        await startChange(counted, action, answer.deployment);
        for (const key of ["invocations:", "incidents", "counts"]) invalidate(key);
    };
    return { counting, isBlocked: counting !== null || isActive(lastChange.value), perform };
}

/** Not part of a list, which disappears with its last row. */
export function ChangeProgress() {
    const job = lastChange.value;
    const close = () => {
        lastChange.value = null;
    };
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
