/** What a repair or a restart does to the steps: which are kept, which run again, and whether `ctx.rand` stays. */
import type { ComponentChildren } from "preact";
import type { Plan, PlannedStep } from "../data/plans";
import { messages } from "../i18n";
import { formatNumber } from "../lib/format";
import { shorten } from "../lib/text";
import { Badge, Note, Prose } from "./basics";

const maxNames = 20;

const total = (steps: PlannedStep[]) => steps.reduce((sum, { count }) => sum + count, 0);

export function StepPreview({ steps, kept, keepsRandom }: Pick<Plan, "steps" | "kept"> & { keepsRandom: boolean }) {
    const t = messages.value.plans;
    const repeated = total(steps.filter(({ finished }) => finished));
    return (
        <>
            {repeated > 0 && <Note tone="amber">{t.twice(repeated)}</Note>}
            {keepsRandom ? (
                <p>
                    <Prose text={t.sameRandom} />
                </p>
            ) : (
                <NewRandomNote retries={steps.some(({ finished }) => !finished)} />
            )}
            <StepList
                title={t.kept}
                steps={kept}
                mark={({ finished }) => !finished && <Badge tone="red">{t.staysFailed}</Badge>}
            />
            <StepList
                title={t.steps}
                steps={steps}
                mark={({ finished }) => finished && <Badge tone="amber">{t.finished}</Badge>}
            />
        </>
    );
}

/** The risk of each restart from the beginning. `retries` says that a failed step can run again. */
export function NewRandomNote({ retries }: { retries: boolean }) {
    const t = messages.value.plans;
    return (
        <Note tone="amber">
            <Prose text={retries ? `${t.newRandom} ${t.mayHaveTakenEffect}` : t.newRandom} />
        </Note>
    );
}

interface StepListProps {
    title: string;
    steps: PlannedStep[];
    mark: (step: PlannedStep) => ComponentChildren;
}

function StepList({ title, steps, mark }: StepListProps) {
    const t = messages.value.plans;
    return (
        <section class="plan" aria-label={title}>
            <h3>
                {title} <span class="muted">{formatNumber(total(steps))}</span>
            </h3>
            {steps.slice(0, maxNames).map((step, at) => (
                <div key={at} class="row wrap">
                    <strong>{shorten(step.name)}</strong>
                    {step.handler && <span class="muted">{step.handler}</span>}
                    {mark(step)}
                    <span class="push">× {formatNumber(step.count)}</span>
                </div>
            ))}
            {steps.length > maxNames && <p class="muted">{t.more(total(steps.slice(maxNames)))}</p>}
        </section>
    );
}
