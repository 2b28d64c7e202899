/** The traffic of deployments: their shares, the buttons that change them, and the progress of ramps. */
import { useState } from "preact/hooks";
import {
    type Ramp,
    type RampHandler,
    type Share,
    type Traffic,
    changeTraffic,
    parseSteps,
    rollbackTargets,
    useTraffic,
} from "../data/traffic";
import { messages } from "../i18n";
import { now } from "../lib/clock";
import { formatRelative, formatTime, parseTime, translateDuration } from "../lib/format";
import { Link } from "../lib/router";
import { Button, Note } from "./basics";
import { confirm, toast, useAttempt } from "./dialog";
import { Input } from "./fields";
import { Field, FormDialog } from "./form-dialog";
import { type Column, Table } from "./table";
import "./traffic.css";

/** The share of new invocations; a range if it differs between the services. */
export function Percent({ services }: { services: Share["services"] | undefined }) {
    if (!services?.length) return <span class="muted">–</span>;
    const percents = services.map(({ percent }) => percent);
    const [min, max] = [Math.min(...percents), Math.max(...percents)];
    return <span class={max === 0 ? "muted" : undefined}>{min === max ? `${max}%` : `${min}–${max}%`}</span>;
}

/** Promotes a deployment or rolls it back, after a question. */
export function TrafficButton({
    share,
    action,
    look,
}: {
    share: Share;
    action: "promote" | "rollBack";
    look?: string;
}) {
    const t = messages.value.traffic;
    const [busy, attempt] = useAttempt();
    const { data: traffic } = useTraffic();
    const onClick = async () => {
        const targets = traffic ? rollbackTargets(share, traffic) : [];
        const question =
            action === "promote"
                ? { title: t.promoteTitle(share.address), text: t.promoteText }
                : { title: t.rollBackTitle(targets), text: t.rollBackText(share.address) };
        if (!(await confirm({ ...question, action: t[action] }))) return;
        await attempt(async () => {
            await changeTraffic(share.id, { percent: action === "promote" ? 100 : 0 });
            toast(action === "promote" ? t.promoted : t.rolledBack);
        });
    };
    return (
        <Button
            needs="deploy"
            icon={action === "promote" ? "deployments" : "restart"}
            look={look}
            busy={busy}
            onClick={onClick}
        >
            {t[action]}
        </Button>
    );
}

export function RampButton({ share }: { share: Share }) {
    const t = messages.value.traffic;
    const [isOpen, setOpen] = useState(false);
    const [typed, setTyped] = useState("5, 25, 100");
    const [every, setEvery] = useState("10m");
    const [minimum, setMinimum] = useState("1");
    const start = async () => {
        const steps = parseSteps(typed);
        if (!steps) throw new Error(t.invalidSteps);
        // A ramp that begins with 100 has no stage that could wait.
        const wanted = minimum === "" || steps[0] === 100 ? undefined : Number(minimum);
        await changeTraffic(share.id, { steps, every: every.trim(), min_invocations: wanted });
        toast(steps[0] === 100 ? t.promoted : t.rampStarted);
    };
    return (
        <>
            <Button needs="deploy" onClick={() => setOpen(true)}>
                {t.ramp}
            </Button>
            {isOpen && (
                <FormDialog
                    title={t.rampTitle(share.address)}
                    action={t.startRamp}
                    onClose={() => setOpen(false)}
                    onSubmit={start}
                >
                    <p class="muted">{t.rampText}</p>
                    <Field label={t.steps} hint={t.stepsHint}>
                        <Input required value={typed} onValue={setTyped} />
                    </Field>
                    <Field label={t.every} hint={t.everyHint}>
                        <Input required value={every} onValue={setEvery} />
                    </Field>
                    <Field label={t.minimum} hint={t.minimumHint}>
                        <Input type="number" min={0} value={minimum} onValue={setMinimum} />
                    </Field>
                </FormDialog>
            )}
        </>
    );
}

/** The ramps of some deployments, and the verdict of the last one unless another release has followed. */
export function Ramps({ shares, traffic }: { shares: Share[]; traffic: Traffic }) {
    const t = messages.value.traffic;
    const ids = new Set(shares.map(({ id }) => id));
    const latest = traffic.releases.findLast(({ deployment }) => ids.has(deployment));
    const share = shares.find(({ id }) => id === latest?.deployment);
    const evidence = latest?.evidence ?? latest?.reason;
    const isPromoted = latest?.kind === "promoted";
    const verdict = isPromoted ? t.promotedItself : t.rolledBackItself;
    return (
        <>
            {latest && share && evidence && (
                <Note tone={isPromoted ? "grey" : "amber"}>
                    <span class="rollback-note">
                        {verdict(share.address, formatTime(parseTime(latest.at) ?? 0))} {evidence}
                    </span>
                </Note>
            )}
            {shares.map((share) => share.ramp && <RampCard key={share.id} share={share} ramp={share.ramp} />)}
        </>
    );
}

function RampCard({ share, ramp }: { share: Share; ramp: Ramp }) {
    const t = messages.value.traffic;
    const title = t.rampTo(share.address);
    const next = parseTime(ramp.next_at);
    const status =
        next === null ? t.lastStep : next > now.value ? t.nextStep(formatRelative(next, now.value)) : t.nextStepDue;
    return (
        <section class="card ramp" aria-label={title}>
            <header class="wrap">
                <h2>
                    <Link to={["deployments", share.id]}>{title}</Link>
                </h2>
                <span class="muted">{status}</span>
                <span class="push" />
                <TrafficButton share={share} action="promote" look="small" />
                <TrafficButton share={share} action="rollBack" look="small" />
            </header>
            <div class="body stack">
                <ol class="ramp-steps" aria-label={t.steps}>
                    {ramp.steps.map((step) => (
                        <li
                            key={step}
                            class={step <= ramp.percent ? "reached" : undefined}
                            aria-current={step === ramp.percent ? "step" : undefined}
                        >
                            {step}%
                        </li>
                    ))}
                </ol>
                <dl class="facts flow">
                    {(["candidate", "current"] as const).map((side) => (
                        <div key={side}>
                            <dt>{t[side]}</dt>
                            <dd>{t.tally(ramp[side].failing, ramp[side].attempted)}</dd>
                        </div>
                    ))}
                    <div>
                        <dt>{t.every}</dt>
                        <dd>{translateDuration(ramp.every)}</dd>
                    </div>
                </dl>
                {ramp.held && (
                    <Note tone="amber">
                        {t.held} {ramp.held}
                    </Note>
                )}
            </div>
            {!!ramp.handlers?.length && <Handlers rows={ramp.handlers} />}
        </section>
    );
}

/** Each cell has the number of the candidate, and then that of the current deployment. */
function Handlers({ rows }: { rows: RampHandler[] }) {
    const t = messages.value.traffic;
    const columns: Column<RampHandler>[] = [
        {
            title: t.handler,
            width: "minmax(0, 2fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ name }) => <strong title={name}>{name}</strong>,
        },
    ];
    for (const count of ["attempted", "succeeded", "failing", "overdue"] as const) {
        columns.push({
            title: t.counts[count],
            width: "minmax(0, 1fr)",
            narrow: count === "failing" ? "96px" : undefined,
            align: "end",
            cell: ({ candidate, current }) => t.versus(candidate[count], current[count]),
        });
    }
    return <Table label={t.handler} columns={columns} rows={rows} keyOf={({ name }) => name} />;
}
