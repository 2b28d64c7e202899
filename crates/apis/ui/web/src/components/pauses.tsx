/** Says which rule or pause keeps invocations from starting. */
import type { Blocker } from "../data/invocations";
import { usePausedRules, usePauses } from "../data/pauses";
import { messages } from "../i18n";
import { Link } from "../lib/router";
import { shorten } from "../lib/text";
import { Note, Prose } from "./basics";

export function HeldBy({ blocker }: { blocker: Blocker }) {
    const t = messages.value.limits.held;
    const paused = usePausedRules();
    if (blocker.blocked_by === "cluster-paused") return <>{t.cluster}</>;
    if (blocker.blocked_by === "queue-paused") return <>{t.queue}</>;
    const pattern = blocker.waits_for_rule ?? "";
    const describe = paused?.some((rule) => rule.pattern === pattern)
        ? t.rule
        : messages.value.invocation.sentence.held;
    return <>{describe(shorten(pattern))}</>;
}

const shownPauses = 3;

/** The pauses of a service, or of all if `service` is empty. */
export function PauseNotes({ service }: { service: string }) {
    const t = messages.value;
    const pauses = usePauses(service)(service);
    if (pauses.length === 0) return null;
    const action = pauses.some((pause) => pause.waits_for_rule) && (
        <Link class="button small" to={["limits"]}>
            {t.repair.openLimits}
        </Link>
    );
    return (
        <Note tone="amber" action={action}>
            {pauses.slice(0, shownPauses).map((pause) => (
                <div key={pause.waits_for_rule ?? pause.blocked_by}>
                    <strong>
                        <HeldBy blocker={pause} />
                    </strong>
                </div>
            ))}
            {pauses.length > shownPauses && <div>{t.limits.held.more(pauses.length - shownPauses)}</div>}
            {t.limits.held.text} <Prose text={t.limits.held.status} />
        </Note>
    );
}
