/** Resumes, cancels or kills all invocations that match the filters, including those that are not listed. */
import { useEffect, useMemo, useState } from "preact/hooks";
import { Button } from "../../components/basics";
import { toast } from "../../components/dialog";
import { actionIcons, askBefore } from "../../components/invocation-actions";
import { JobProgress } from "../../components/job";
import { describeError } from "../../components/loaded";
import { type Selection, criteriaFor } from "../../data/invocation-list";
import { isActive, lastChange, startChange } from "../../data/jobs";
import { type Criteria, countMatches } from "../../data/search";
import { messages } from "../../i18n";
import { invalidate } from "../../lib/resource";

const actions = ["resume", "cancel", "kill"] as const;

type BulkAction = (typeof actions)[number];

export function AllMatching({ selection }: { selection: Selection }) {
    const t = messages.value;
    const [counting, setCounting] = useState<BulkAction | null>(null);
    // A count for earlier filters must not lead to a question.
    const leaving = useMemo(() => new AbortController(), [JSON.stringify(selection)]);
    useEffect(() => () => leaving.abort(), [leaving]);
    const perform = async (action: BulkAction, criteria: Criteria) => {
        setCounting(action);
        const counted = await countMatches(criteria, leaving.signal).catch((error: Error) => {
            if (!leaving.signal.aborted) toast(describeError(error), "red");
        });
        setCounting(null);
        if (!counted) return;
        if (counted.count === 0) return toast(t.jobs.noneMatches);
        const typed = action === "kill" ? String(counted.count) : undefined;
        const answer = await askBefore(action, t.invocations.shown(counted.count), { typed });
        if (!answer) return;
        await startChange(counted, action, answer.deployment);
        invalidate("invocations:");
    };
    const offered = actions.flatMap((action) => {
        const criteria = criteriaFor(selection, action);
        return criteria ? [{ action, criteria }] : [];
    });
    if (offered.length === 0) return null;
    return (
        <div class="row wrap" role="group" aria-label={t.jobs.allMatching}>
            <span class="muted">{t.jobs.allMatching}</span>
            {offered.map(({ action, criteria }) => (
                <Button
                    key={action}
                    icon={actionIcons[action]}
                    look={`small ${action === "kill" ? "danger" : ""}`}
                    busy={counting === action}
                    disabled={counting !== null || isActive(lastChange.value)}
                    onClick={() => perform(action, criteria)}
                >
                    {t.jobs.all[action]}
                </Button>
            ))}
        </div>
    );
}

/** Not part of the list, which disappears with its last row. */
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
