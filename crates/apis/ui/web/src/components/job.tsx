/** The progress of work on many invocations, its counts, and why some did not pass. */
import { type Doubt, type Job, type Outcome, type Problem, handlerOf, isActive } from "../data/jobs";
import { messages } from "../i18n";
import { formatNumber } from "../lib/format";
import { Link } from "../lib/router";
import { Badge, Button, Note, Prose, type Tone } from "./basics";
import { describeError } from "./loaded";
import "./job.css";

const tones: Record<Outcome, Tone> = {
    passed: "green",
    differs: "amber",
    incompatible: "red",
    unknown: "amber",
    refused: "amber",
    spared: "grey",
    skipped: "grey",
};

export function JobProgress({ job, onClose }: { job: Job; onClose?: () => void }) {
    const t = messages.value.jobs;
    const { kind, total, done, counts, problems, state, error } = job;
    const title = t.states[state](t.names[kind]);
    const unlisted = problems.reduce((rest, { count }) => rest - count, done - counts.passed - counts.skipped);
    // The other jobs have the number of those that passed in their summary.
    const shown = (Object.keys(tones) as Outcome[]).filter(
        (outcome) => counts[outcome] > 0 && (outcome !== "passed" || kind === "check"),
    );
    return (
        <div class="job">
            <div class="row wrap">
                <div class="row wrap" role="status">
                    <strong>{title}</strong>
                    <span>{summary(job)}</span>
                    {shown.map((outcome) => (
                        <Badge key={outcome} tone={tones[outcome]}>
                            {t.outcomes[outcome]} {formatNumber(counts[outcome])}
                        </Badge>
                    ))}
                </div>
                <span class="push" />
                {isActive(job) ? (
                    <Button look="small" disabled={state === "stopping"} onClick={job.stop}>
                        {t.stop}
                    </Button>
                ) : (
                    onClose && (
                        <Button look="quiet small" icon="close" label={messages.value.common.close} onClick={onClose} />
                    )
                )}
            </div>
            {isActive(job) && (
                <>
                    <progress value={done} max={total || 1} aria-label={title} />
                    <span class="muted">{t.keepOpen}</span>
                </>
            )}
            {error && <Note tone="red">{describeError(error)}</Note>}
            {kind === "check" && state === "ended" && done === counts.skipped && (
                <Note tone="amber">{t.noJournals}</Note>
            )}
            {["check", "move", "dry-run"].includes(kind) && counts.passed > 0 && <Doubts job={job} />}
            {problems.length > 0 && (
                <ul class="failed-list" aria-label={t.problems}>
                    {problems.map((problem) => (
                        <ProblemItem key={problem.cause} problem={problem} />
                    ))}
                </ul>
            )}
            {unlisted > 0 && <span class="muted">{t.unlisted(unlisted)}</span>}
        </div>
    );
}

/** What the replays of a job could not see. */
function Doubts({ job }: { job: Job }) {
    const t = messages.value.jobs;
    return (
        <>
            <span class="muted">{t.unseenEdits}</span>
            {(Object.keys(t.doubts) as Doubt[]).map((doubt) => {
                const handlers = [...(job.doubts[doubt] ?? [])].sort().join(", ");
                return (
                    handlers && (
                        <Note key={doubt} tone="amber">
                            {t.doubts[doubt](handlers)}
                        </Note>
                    )
                );
            })}
        </>
    );
}

function summary({ kind, total, done, counts, state }: Job): string {
    const t = messages.value.jobs;
    if (total === null) return state === "running" ? messages.value.overview.counting : "";
    if (kind === "check") return t.checked(done - counts.skipped, total);
    if (kind === "move") return t.moved(counts.passed, total);
    return kind === "dry-run" ? t.wouldMove(counts.passed, total) : t.changed(counts.passed, total);
}

function ProblemItem({ problem: { count, examples } }: { problem: Problem }) {
    const t = messages.value.jobs;
    const [{ target, outcome, step = null, reason, message }] = examples;
    return (
        <li>
            <div class="row wrap">
                {target && <strong class="truncate">{handlerOf(target)}</strong>}
                <Badge tone={tones[outcome]}>{t.outcomes[outcome]}</Badge>
                <span>{messages.value.invocations.shown(count)}</span>
                {step !== null && <span class="muted">{t.step(step)}</span>}
            </div>
            <div title={message ?? undefined}>
                <Prose text={reason ?? ""} />
            </div>
            <div class="row wrap">
                {count > examples.length && <span class="muted">{t.examples}</span>}
                {examples.map(({ id, target }) => (
                    <Link
                        key={id}
                        class="link mono"
                        to={["invocations", id]}
                        query={{ step: step?.toString() }}
                        title={target ?? id}
                    >
                        {outcome === "spared" ? id : `…${id.slice(-8)}`}
                    </Link>
                ))}
            </div>
        </li>
    );
}
