/** What an invocation waits for, in words. */
import { type Link as WaitingLink, explain } from "../data/waiting";
import { messages } from "../i18n";
import { now } from "../lib/clock";
import { formatRelative, parseTime } from "../lib/format";
import { splitFailure } from "../lib/server-texts";
import { useResource } from "../lib/resource";
import { shorten } from "../lib/text";
import { DeploymentLink } from "./deployment-name";

/** Continues a sentence whose subject is the invocation. With a `next` one, it ends before that name. */
export function Reason({ link }: { link: WaitingLink }) {
    return (
        <>
            {textOf(link)}
            {!!link.failed_attempts && !link.next && (
                <span class="muted"> ({messages.value.repair.failedAttempts(link.failed_attempts)})</span>
            )}
            {(link.waits_for === "retry" || link.waits_for === "paused") && link.deployment && (
                <>
                    {" "}
                    {messages.value.why.deployment} <DeploymentLink id={link.deployment} />
                </>
            )}
        </>
    );
}

const failureOf = (link: WaitingLink) => splitFailure(link.failure ?? "").message;

function blockedText(reason: WaitingLink["blocked_by"]): string {
    const t = messages.value.why;
    const texts: Partial<Record<string, string>> = { ...t.blocked, commit: t.ready };
    return texts[reason ?? ""] ?? t.concurrency;
}

/** A sentence to append to one about missing runners. Empty if no node has seen a runner leave. */
export function lastLeft(leftAt: string | null | undefined): string {
    const at = parseTime(leftAt);
    // The clock of the browser can be behind.
    return at === null
        ? ""
        : messages.value.runners.lastLeft(formatRelative(Math.min(at, now.value - 1000), now.value));
}

function runnersText({ name, ready, left_at, problem }: NonNullable<WaitingLink["runners"]>): string {
    const t = messages.value.runners;
    if (ready > 0) return t.waitsForSlot(name, ready);
    return problem ? t.waitsForUsable(name, problem) : t.waits(name) + lastLeft(left_at);
}

const timeUntil = (at: WaitingLink["until"]) => formatRelative(Math.max(parseTime(at) ?? 0, now.value), now.value);

export function textOf(link: WaitingLink): string {
    const { why, repair } = messages.value;
    const cause = causeText(link);
    if (link.next) return cause;
    let text = link.timeout_at ? why.orTimeout(cause, timeUntil(link.timeout_at)) : cause;
    if (link.held) text += why.held;
    if (link.cancelling) text += ["run", "running"].includes(link.waits_for) ? why.cancelling : why.cancellingLater;
    // The text of a retry has its failure.
    return link.failure && link.waits_for !== "retry" ? repair.withFailure(text, failureOf(link)) : text;
}

function causeText(link: WaitingLink): string {
    const t = messages.value.why;
    const cause = link.waits_for;
    const [key, name] = [shorten(link.key ?? ""), shorten(link.name ?? "")];
    const when = timeUntil(link.until);
    switch (cause) {
        case "key":
            return t.holder(key);
        case "queue":
            return link.ahead ? t.queue(link.ahead) : t.queueFree(key);
        case "limit":
            if (link.rule) return t.rule(link.rule);
            return link.runners ? runnersText(link.runners) : blockedText(link.blocked_by);
        case "call":
            if (link.result_lost) return t.lostCallee;
            return link.timeout_at ? t.calleeOrTimeout(timeUntil(link.timeout_at)) : t.callee;
        case "sleep":
            return link.may_be_timeout ? t.sleepOrTimeout(when) : t.sleep(when);
        case "schedule":
            return t.scheduled(when);
        case "promise":
        case "step":
            return t[cause](name);
        case "run":
            return t.working(name);
        case "signal":
            return link.awakeables.length > 0 ? t.awakeable : t.signal;
        case "retry":
            return link.retries_limited ? t.limited(failureOf(link)) : t.retry(when, failureOf(link));
        case "running":
            return link.awaits_connection ? t.connection : t.running;
        case "paused":
        case "ready":
        case "completed":
            return t[cause];
        default:
            return t.other(cause);
    }
}

/** The end of the chain of waiting invocations: what has to happen first. Asks once for each invocation. */
export function RootCause({ id }: { id: string }) {
    const { data, error } = useResource(`cause:${id}`, (signal) => explain(id, signal));
    const last = data?.links.at(-1);
    if (!last) return error ? null : <span class="muted">{messages.value.common.loading}</span>;
    const reason = last.waits_for === "retry" ? messages.value.why.failing(failureOf(last)) : textOf(last);
    // Not a sentence here: it has no subject.
    const text = `${last.id === id ? "" : `${shorten(last.target)} `}${reason.replace(/[.。]$/, "")}`;
    return (
        <span class="muted" title={text}>
            {text}
        </span>
    );
}
