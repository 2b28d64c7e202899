/** What happened in one step: times, payloads, failures, and a restart from here. */
import { Button, CopyButton, Time } from "../../components/basics";
import { useAttempt } from "../../components/dialog";
import { PayloadView } from "../../components/payload";
import { restartFrom } from "../../components/recovery";
import { type Invocation, isFinal } from "../../data/invocations";
import { type Step, calleeOf, loadPayload, partsOf } from "../../data/journal";
import { mayChange } from "../../data/session";
import { offers, useChain } from "../../data/waiting";
import { messages } from "../../i18n";
import { formatDateTime, formatDuration } from "../../lib/format";
import { navigate, to } from "../../lib/router";
import { RepairButton } from "./actions";
import { kindOf } from "./step-kind";

export function StepDetails({ owner, step, failing }: { owner: Invocation; step: Step; failing: boolean }) {
    const t = messages.value.invocation;
    const facts: [string, preact.ComponentChildren][] = [
        [t.step, kindOf(step)],
        [t.started, formatDateTime(step.begin)],
    ];
    if (step.end !== step.begin) {
        facts.push([
            t.finished,
            step.end === null
                ? t.running
                : step.isAbandoned
                  ? messages.value.repair.abandoned
                  : formatDateTime(step.end),
        ]);
        if (step.end !== null) facts.push([t.stepDuration, formatDuration(step.end - step.begin)]);
    }
    // `abide invocations restart --from` takes the index of a command. A signal is its own result.
    if (step.index >= 0 && step.resultIndex !== step.index) facts.push([messages.value.everyday.position, step.index]);
    if (step.wakeUp !== null) facts.push([t.wakeUp, <Time at={step.wakeUp} />]);
    return (
        <div class="step-details">
            <dl class="facts">
                {facts.map(([name, value]) => (
                    <div key={name}>
                        <dt>{name}</dt>
                        <dd>{value}</dd>
                    </div>
                ))}
            </dl>
            <Failures step={step} failing={failing} />
            {step.index >= 0 && partsOf(step).length > 0 && (
                <div class="payloads">
                    {partsOf(step).map((part) => (
                        <PayloadView
                            key={part}
                            file={`${owner.id}-${step.index}-${part}`}
                            id={`${owner.id}/${step.index}/${part}`}
                            title={
                                part === "input"
                                    ? step.kind === "SetState"
                                        ? t.value
                                        : t.input
                                    : step.kind === "Output"
                                      ? t.output
                                      : t.result
                            }
                            load={(signal) => loadPayload(owner.id, step, part, signal)}
                        />
                    ))}
                </div>
            )}
            {step.index >= 0 && <StepActions owner={owner} step={step} />}
            {step.kind === "Awakeable" && step.end === null && <PendingAwakeable owner={owner} id={step.name} />}
        </div>
    );
}

function PendingAwakeable({ owner, id }: { owner: Invocation; id: string }) {
    const { data: chain } = useChain(owner.id);
    const link = mayChange(owner) ? chain?.links[0] : undefined;
    return (
        <div class="row wrap">
            {link && <RepairButton link={{ ...link, awakeables: [id] }} action="complete-awakeable" />}
            <CopyButton text={id}>{messages.value.repair.awakeable}</CopyButton>
        </div>
    );
}

function Failures({ step, failing }: { step: Step; failing: boolean }) {
    const t = messages.value.invocation;
    if (step.failures.length === 0) return null;
    return (
        <div class="failures">
            <h3>
                {failing ? t.lastFailure : t.retried} <span class="muted">{t.retriedText}</span>
            </h3>
            <ol>
                {step.failures.slice(-20).map((failure) => (
                    <li key={failure.at}>
                        <Time at={failure.at} />
                        <span class="lines">
                            {failure.code !== null && <code>{failure.code}</code>} {failure.message}
                            {t.codes[failure.documented] && <div class="muted">{t.codes[failure.documented]}</div>}
                            {failure.stack && (
                                <details>
                                    <summary>{t.stack}</summary>
                                    <pre tabIndex={0}>{failure.stack}</pre>
                                </details>
                            )}
                        </span>
                    </li>
                ))}
            </ol>
        </div>
    );
}

function StepActions({ owner, step }: { owner: Invocation; step: Step }) {
    const t = messages.value.invocation;
    const [busy, attempt] = useAttempt();
    const name = step.name || kindOf(step);
    // A new run keeps every entry before this one.
    const from = Math.max(step.index - 1, 0);
    const refusal =
        !mayChange(owner) || isFinal(owner) || owner.target_service_ty === "workflow" ? null : t.restartNotCompleted;
    const { data: chain } = useChain(owner.id);
    const link = mayChange(owner) ? chain?.links[0] : undefined;
    const canRestart = link?.actions.includes("restart") ?? false;
    const restartHere = async () => {
        const { continueText, keepsState } = messages.value.plans;
        const text =
            owner.target_service_ty === "workflow" ? `${continueText(name)} ${keepsState}` : t.restartHereText(name);
        await attempt(() =>
            restartFrom(owner.id, from, { title: t.ask(t.restartHere, name), text, action: t.restartHere }),
        );
    };
    const open = async () => {
        const callee = await calleeOf(owner.id, step);
        if (callee) navigate(to(["invocations", callee]));
    };
    return (
        <div class="row wrap">
            {(step.callee || step.calleeIndex !== null) && (
                <Button look="small" icon="invocations" onClick={open}>
                    {t.open}
                </Button>
            )}
            {(canRestart || refusal) && (
                <Button look="small" icon="restart" busy={busy} disabled={!canRestart} onClick={restartHere}>
                    {t.restartHere}
                </Button>
            )}
            {refusal && <span class="muted">{refusal}</span>}
            {link && offers(link, "kill-as-failure") && <RepairButton link={link} action="kill-as-failure" />}
            <span class="push" />
            <CopyButton text={() => location.origin + to(["invocations", owner.id], { step: String(step.index) })}>
                {t.copyLink}
            </CopyButton>
        </div>
    );
}
