/** Why an invocation waits: one sentence for each link of the chain, and what to do about the last one. */
import { Button, Command, CopyButton, Note } from "../../components/basics";
import { describeError } from "../../components/loaded";
import { Reason } from "../../components/reason";
import { Rescue } from "../../components/rescue";
import { startCommand } from "../../data/runners";
import { mayChange } from "../../data/session";
import { type Advice, type Chain, type Link as WaitingLink, offers } from "../../data/waiting";
import { messages } from "../../i18n";
import type { Resource } from "../../lib/resource";
import { Link } from "../../lib/router";
import { RepairButton } from "./actions";

export function Why({ chain: { data, error, reload } }: { chain: Resource<Chain> }) {
    const t = messages.value;
    const last = data?.links.at(-1);
    const isOwn = data?.links.length === 1;
    const named = (id: string) => data?.links.find((link) => link.id === id) ?? { id, target: id };
    return (
        <section class="card why" aria-label={t.invocation.why}>
            <header>
                <h2>{t.invocation.why}</h2>
                {error && (
                    <>
                        <span class="muted truncate">{describeError(error)}</span>
                        <Button look="small" onClick={reload}>
                            {t.common.retry}
                        </Button>
                    </>
                )}
            </header>
            {data && (
                <ol>
                    {data.links.map((link, index) => (
                        <li key={link.id}>
                            {index === 0 ? (
                                t.why.subject
                            ) : (
                                <>
                                    <Target link={link} />{" "}
                                </>
                            )}
                            <Reason link={link} />
                            {link.next && <Target link={named(link.next)} />}
                            {link.awakeables.map((id) => (
                                <div key={id} class="row copied">
                                    <code class="truncate">{id}</code>
                                    <CopyButton text={id} />
                                </div>
                            ))}
                        </li>
                    ))}
                    {data.end === "cut" && <li class="muted">{t.why.deeper}</li>}
                    {data.end === "cause" && data.complete === false && <li class="muted">{t.why.wider}</li>}
                    {data.end === "deadlock" && <li>{t.why.deadlock}</li>}
                </ol>
            )}
            {last?.abandoned && <Note tone="amber">{t.questions.isAbandoned}</Note>}
            {data?.advice && last && <Advised advice={data.advice} link={last} isOwn={isOwn} />}
            {isOwn &&
                data.advice !== "kill" &&
                last?.waits_for === "paused" &&
                offers(last, "kill-as-failure") &&
                mayChange(last) && (
                    <div class="row wrap advice">
                        <span class="muted">{t.repair.cannotContinue}</span>
                        <RepairButton link={last} action="kill-as-failure" />
                    </div>
                )}
        </section>
    );
}

function Advised({ advice, link, isOwn }: { advice: Advice; link: WaitingLink; isOwn: boolean }) {
    const t = messages.value.repair;
    if (advice === "release" && link.mismatch && link.deployment) {
        return (
            <div class="stack advice">
                <p>{t.rescue.difference(link.mismatch)}</p>
                <Rescue deployment={link.deployment} />
            </div>
        );
    }
    if (advice === "restart" && link.failure?.startsWith("[570]") && link.deployment) {
        return (
            <div class="advice">
                <Rescue deployment={link.deployment} failed={link.id} />
            </div>
        );
    }
    // The advice to restart means a repair, which the page of the failed invocation offers.
    const action = link.actions.find((action) => action !== "restart" && action === advice);
    if (action && !mayChange(link)) return null;
    // The header of the page has these.
    const isShown = isOwn && (action === "resume" || action === "resume-on-latest");
    return (
        <div class="row wrap advice">
            <span>{adviceText(advice, link)}</span>
            {action && !isShown && <RepairButton link={link} action={action} />}
            {advice === "start-runner" && link.runners && <Command text={startCommand(link.runners.name)} />}
            {advice === "change-rule" && (
                <Link class="button small" to={["limits"]}>
                    {t.openLimits}
                </Link>
            )}
        </div>
    );
}

function adviceText(advice: Advice, link: WaitingLink): string {
    const t = messages.value.repair;
    if (advice === "release" && !link.can_roll_back) return t.deployFix;
    if (advice === "kill" && ["paused", "retry"].includes(link.waits_for)) return t.outlastsCancellation;
    return t.advice[advice];
}

function Target({ link: { id, target } }: { link: Pick<WaitingLink, "id" | "target"> }) {
    return (
        <Link class="link" to={["invocations", id]}>
            {target}
        </Link>
    );
}
