/** What an invocation waits for, in words. */
import { type Cause, explain } from "../data/waiting";
import { messages } from "../i18n";
import { now } from "../lib/clock";
import { formatRelative } from "../lib/format";
import { useResource } from "../lib/resource";
import { Link } from "../lib/router";

/** Continues a sentence whose subject is the invocation. A cause with a `next` one ends before its name. */
export function Reason({ cause }: { cause: Cause }) {
    return (
        <>
            {textOf(cause)}
            {cause.kind === "retry" && cause.deployment && (
                <>
                    {" "}
                    <Link class="link" to={["deployments", cause.deployment]}>
                        {messages.value.why.deployment} …{cause.deployment.slice(-6)}
                    </Link>
                </>
            )}
        </>
    );
}

function textOf(cause: Cause): string {
    const t = messages.value.why;
    const when = (at: number | null) => formatRelative(Math.max(at ?? 0, now.value), now.value);
    switch (cause.kind) {
        case "holder":
            return t.holder(cause.key);
        case "queue":
            return cause.ahead > 0 ? t.queue(cause.ahead) : t.queueFree(cause.key);
        case "sleep":
        case "scheduled":
            return t[cause.kind](when(cause.at));
        case "promise":
        case "step":
        case "working":
        case "rule":
            return t[cause.kind](cause.name);
        case "retry":
            return cause.isLimited ? t.limited(cause.failure) : t.retry(when(cause.at), cause.failure);
        default:
            return t[cause.kind];
    }
}

/** The end of the chain of waiting invocations: what has to happen first. Asks once for each invocation. */
export function RootCause({ id }: { id: string }) {
    const { data, error } = useResource(`cause:${id}`, (signal) => explain(id, signal));
    const last = data?.links.at(-1);
    if (!last) return error ? null : <span class="muted">{messages.value.common.loading}</span>;
    const { target, cause } = last;
    const reason = cause.kind === "retry" ? messages.value.why.failing(cause.failure) : textOf(cause);
    // Not a sentence here: it has no subject.
    const text = `${last.id === id ? "" : `${target} `}${reason.replace(/[.。]$/, "")}`;
    return (
        <span class="muted" title={text}>
            {text}
        </span>
    );
}
