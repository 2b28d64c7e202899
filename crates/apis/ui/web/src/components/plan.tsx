/** A plan within a question: what runs again, which other incidents it reaches, and what it leaves out. */
import { useIncidents } from "../data/incidents";
import type { LeftOut, Plan } from "../data/plans";
import { messages } from "../i18n";
import { formatDateTime, formatNumber } from "../lib/format";
import { Link } from "../lib/router";
import { shorten } from "../lib/text";
import { Badge, Button, Note } from "./basics";
import { Abandoned, type OnAbandoned, type OnAnswer, Questions } from "./questions";
import { StepPreview } from "./step-preview";
import "./job.css";

const maxScopes = 5;
/** Reasons that need no decision. */
const harmless = ["cancelled", "restarted", "caller-restarts"];

export const needsDecision = ({ leftOut, questions, abandoned }: Plan): boolean =>
    questions.size > 0 || abandoned.length > 0 || [...leftOut.keys()].some((reason) => !harmless.includes(reason));

/** What happens when the user decides on a part of a plan. */
export interface Decisions {
    /** Repairs an invocation that the plan has left out without a question. */
    onAccept: (left: LeftOut) => void;
    onAnswer: OnAnswer;
}

interface PlanProps extends Decisions {
    plan: Plan;
    /** The incident for which the plan was made. */
    incident?: string;
    /** For the plan of a resume. */
    onAbandoned?: OnAbandoned;
}

export function PlanView({ plan, incident, onAccept, onAnswer, onAbandoned }: PlanProps) {
    const t = messages.value.plans;
    const { restarts, steps, kept, keepsState, leftOut, questions, abandoned } = plan;
    const others = incident ? [...plan.incidents].filter(([id]) => id !== incident) : [];
    return (
        <>
            <AffectedScopes scopes={plan.scopes} />
            {restarts > plan.ids.length && <p>{t.withCallees(restarts)}</p>}
            {plan.action === "repair" && plan.ids.length > 0 && <StepPreview steps={steps} kept={kept} keepsRandom />}
            {keepsState && <p>{t.keepsState}</p>}
            {plan.withoutKey > 0 && <p>{t.withoutKey(plan.withoutKey)}</p>}
            {others.length > 0 && <OtherIncidents counts={others} />}
            {questions.size > 0 && <Questions questions={[...questions.values()]} onAnswer={onAnswer} />}
            {abandoned.length > 0 && onAbandoned && <Abandoned calls={abandoned} onDecide={onAbandoned} />}
            {leftOut.size > 0 && (
                <section class="plan" aria-label={t.leftOut}>
                    <h3>{t.leftOut}</h3>
                    {[...leftOut].map(([reason, { count, examples }]) => (
                        <details
                            key={reason}
                            open={count <= 3 && (plan.ids.length === 0 || !harmless.includes(reason))}
                        >
                            <summary>
                                {t.reasons[reason] ?? reason}{" "}
                                <Badge tone={harmless.includes(reason) ? "grey" : "amber"}>{formatNumber(count)}</Badge>
                            </summary>
                            {examples.map((left) => (
                                <LeftOutItem key={left.id} left={left} onAccept={onAccept} />
                            ))}
                            {count > examples.length && <p class="muted">{t.more(count - examples.length)}</p>}
                        </details>
                    ))}
                </section>
            )}
            {leftOut.size + questions.size > 0 && plan.expiresAt < Infinity && <Expiry plan={plan} />}
        </>
    );
}

export function AffectedScopes({ scopes }: { scopes: ReadonlySet<string> }) {
    if (scopes.size === 0) return null;
    const names = [...scopes].sort().slice(0, maxScopes).join(", ") + (scopes.size > maxScopes ? ", …" : "");
    return <Note tone="amber">{messages.value.plans.scopes(scopes.size, names)}</Note>;
}

function LeftOutItem({ left, onAccept }: { left: LeftOut } & Pick<PlanProps, "onAccept">) {
    const t = messages.value.plans;
    const { id, target, message, accept = [] } = left;
    return (
        <div class="left-out">
            <Link class="link" to={["invocations", id]} title={id}>
                {shorten(target)}
            </Link>
            <small class="muted">{message}</small>
            {accept.length > 0 && (
                <div class="choice">
                    <Button look="small" onClick={() => onAccept(left)}>
                        {t.continue}
                    </Button>
                    <small>{t.continueAnyway}</small>
                </div>
            )}
        </div>
    );
}

function Expiry({ plan }: { plan: Plan }) {
    return <p>{messages.value.plans.expires(formatDateTime(plan.expiresAt))}</p>;
}

function OtherIncidents({ counts }: { counts: [string, number][] }) {
    const t = messages.value.plans;
    const known = useIncidents().data?.incidents;
    return (
        <section class="plan" aria-label={t.incidents}>
            <h3>{t.incidents}</h3>
            {counts.map(([id, count]) => {
                const other = known?.find((incident) => incident.id === id);
                return (
                    <div key={id} class="row wrap">
                        <Link class="link" to={["invocations"]} query={{ incident: id, status: "failed" }}>
                            {other ? `${other.service}/${other.handler}` : id}
                        </Link>
                        <span class="muted">{shorten(other?.cause ?? "")}</span>
                        <span class="push">× {formatNumber(count)}</span>
                    </div>
                );
            })}
        </section>
    );
}
