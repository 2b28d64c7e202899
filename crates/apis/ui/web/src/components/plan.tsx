/** A plan within a question: what runs again, which other incidents it reaches, and what it leaves out. */
import { useIncidents } from "../data/incidents";
import type { Plan } from "../data/plans";
import { messages } from "../i18n";
import { formatDateTime, formatNumber } from "../lib/format";
import { Link } from "../lib/router";
import { shorten } from "../lib/text";
import { Badge, CopyButton, Note } from "./basics";
import { confirm } from "./dialog";
import "./job.css";

const maxSteps = 20;
const maxScopes = 5;
/** Reasons that need no decision. */
const harmless = ["cancelled", "restarted", "caller-restarts"];

/** `incident` is the one for which the plan was made. */
export function PlanView({ plan, incident }: { plan: Plan; incident?: string }) {
    const t = messages.value.plans;
    const { restarts, steps, keepsState, leftOut } = plan;
    const scopes = [...plan.scopes].sort().slice(0, maxScopes).join(", ") + (plan.scopes.size > maxScopes ? ", …" : "");
    const others = incident ? [...plan.incidents].filter(([id]) => id !== incident) : [];
    return (
        <>
            {scopes && <Note tone="amber">{t.scopes(plan.scopes.size, scopes)}</Note>}
            {restarts > plan.ids.length && <p>{t.withCallees(restarts)}</p>}
            {steps.some(({ finished }) => finished) && <Note tone="amber">{t.twice}</Note>}
            {steps.length > 0 && (
                <section class="plan" aria-label={t.steps}>
                    <h3>{t.steps}</h3>
                    {steps.slice(0, maxSteps).map(({ handler, name, finished, count }, at) => (
                        <div key={at} class="row wrap">
                            <strong>{shorten(name)}</strong>
                            <span class="muted">{handler}</span>
                            {finished && <Badge tone="amber">{t.finished}</Badge>}
                            <span class="push">× {formatNumber(count)}</span>
                        </div>
                    ))}
                    {steps.length > maxSteps && <p class="muted">{t.more(steps.length - maxSteps)}</p>}
                </section>
            )}
            {keepsState && <p>{t.keepsState}</p>}
            {plan.withoutKey > 0 && <p>{t.withoutKey(plan.withoutKey)}</p>}
            {leftOut.size > 0 && plan.expiresAt < Infinity && <p>{t.expires(formatDateTime(plan.expiresAt))}</p>}
            {others.length > 0 && <OtherIncidents counts={others} />}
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
                            {examples.map(({ id, target, message, commands = [] }) => (
                                <p key={id}>
                                    <Link class="link" to={["invocations", id]} title={id}>
                                        {shorten(target)}
                                    </Link>
                                    <small class="muted">{message}</small>
                                    {!harmless.includes(reason) &&
                                        commands.map((command) => (
                                            <small key={command}>
                                                <code>{command}</code> <CopyButton text={command} />
                                            </small>
                                        ))}
                                </p>
                            ))}
                            {count > examples.length && <p class="muted">{t.more(count - examples.length)}</p>}
                        </details>
                    ))}
                </section>
            )}
        </>
    );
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

/** Says why a plan selects nothing. */
export async function explainEmpty(plan: Plan) {
    const { plans, jobs } = messages.value;
    await confirm({
        title: plans.nothing,
        text: [...plan.leftOut.keys()].every((reason) => harmless.includes(reason)) ? jobs.noneMatches : plans.decide,
        details: <PlanView plan={plan} />,
        action: null,
    });
}
