/** The status of an invocation as a badge, and a list of invocations. */
import type { ComponentChildren } from "preact";
import { type ShownStatus, type Summary, isFinal, isHeld, lengthOf, shownStatus } from "../data/invocations";
import { useStart } from "../data/starts";
import { messages } from "../i18n";
import { now } from "../lib/clock";
import { formatDateTime, formatDuration, formatRelative, parseTime } from "../lib/format";
import { splitFailure } from "../lib/server-texts";
import { isNarrow } from "../lib/preferences";
import { markSpaces, shorten } from "../lib/text";
import { Badge, Time, type Tone } from "./basics";
import { HeldBy } from "./pauses";
import type { Column } from "./table";

const tones: Record<ShownStatus, Tone> = {
    pending: "grey",
    scheduled: "grey",
    ready: "grey",
    held: "amber",
    running: "accent",
    "backing-off": "amber",
    suspended: "accent",
    paused: "amber",
    completed: "grey",
    succeeded: "green",
    failed: "red",
    cancelled: "grey",
    killed: "red",
};

export function StatusBadge({ invocation }: { invocation: Summary }) {
    const status = shownStatus(invocation);
    // Its restart has taken over, so its failure needs no attention.
    if (isRestartedFailure(invocation)) return <Badge>{messages.value.everyday.restarted}</Badge>;
    return (
        <Badge tone={tones[status]} live={status === "running"}>
            {messages.value.status[status]}
        </Badge>
    );
}

export const isRestartedFailure = (invocation: Summary): boolean =>
    shownStatus(invocation) === "failed" && Boolean(invocation.restarted_as);

/** `service/key/handler` with the handler emphasized, since it tells rows apart. */
export function Target({ target, scope }: { target: string; scope?: string }) {
    const at = target.lastIndexOf("/");
    return (
        <span class="target" title={target}>
            <ScopeTag scope={scope} />
            <span class="muted">{shorten(markSpaces(target.slice(0, at + 1)))}</span>
            <strong>{shorten(markSpaces(target.slice(at + 1)))}</strong>
        </span>
    );
}

/** The failure of an invocation in one line: its result, or that of the last attempt. */
export function failureOf(invocation: Summary): string {
    if (invocation.completion_result === "success") return "";
    if (invocation.restarted_as) return messages.value.plans.restartedAs(invocation.restarted_as);
    const text = invocation.completion_failure ?? invocation.last_failure ?? "";
    return text && splitFailure(text).message;
}

/** Precedes a key or a target. */
export function ScopeTag({ scope }: { scope?: string }) {
    return scope ? (
        <span class="scope-tag" title={`${messages.value.limits.scope}: ${scope}`}>
            {scope}
        </span>
    ) : null;
}

/** What is worth knowing beside the status: the failure, what holds it, or when it starts. */
function detailOf(invocation: Summary): ComponentChildren {
    if (invocation.status === "scheduled") return <Start invocation={invocation} />;
    if (isHeld(invocation))
        return (
            <span class="muted">
                <HeldBy blocker={invocation} />
            </span>
        );
    const failure = failureOf(invocation);
    return failure ? (
        <span class="muted" title={failure}>
            {failure}
        </span>
    ) : null;
}

function Start({ invocation }: { invocation: Summary }) {
    const at = useStart(invocation);
    if (at === null) return null;
    const text = messages.value.invocation.sentence.scheduled(formatRelative(Math.max(at, now.value), now.value));
    return (
        <span class="muted" title={formatDateTime(at)}>
            {text}
        </span>
    );
}

function Length({ invocation, withUnfinished }: { invocation: Summary; withUnfinished: boolean }) {
    if (isFinal(invocation)) return <>{formatDuration(lengthOf(invocation, 0))}</>;
    if (!withUnfinished || invocation.status === "scheduled") return null;
    return <span class="muted">{formatDuration(Math.max(lengthOf(invocation, now.value), 0))}</span>;
}

interface ColumnOptions {
    /** What is said about each invocation, and its title. */
    detail?: { title: string; cell: (row: Summary) => ComponentChildren };
    /** Adds how long invocations took. `all` includes the unfinished ones, whose rows must say when they were due. */
    duration?: "completed" | "all";
}

/** Columns of a table of invocations. On phones, the detail is below the target. */
export function invocationColumns({ detail, duration }: ColumnOptions = {}): Column<Summary>[] {
    const t = messages.value.invocations;
    const { title, cell } = detail ?? { title: t.details, cell: detailOf };
    const columns: (Column<Summary> | undefined)[] = [
        {
            title: t.target,
            width: "minmax(200px, 2fr)",
            narrow: "minmax(0, 1fr)",
            cell: (row) => (
                <>
                    <Target target={row.target} scope={row.scope} />
                    {isNarrow.value && <small>{cell(row)}</small>}
                </>
            ),
        },
        { title: t.status, width: "112px", narrow: "90px", cell: (row) => <StatusBadge invocation={row} /> },
        { title, width: "minmax(0, 3fr)", cell },
        duration && {
            title: t.duration,
            width: "80px",
            narrow: duration === "all" ? "64px" : undefined,
            align: "end",
            cell: (row) => <Length invocation={row} withUnfinished={duration === "all"} />,
        },
        {
            title: isNarrow.value ? t.age : t.created,
            width: "104px",
            narrow: duration === "all" ? undefined : "48px",
            align: "end",
            cell: (row) => <Time at={parseTime(row.created_at)} short={isNarrow.value} />,
        },
        { title: t.id, width: "88px", align: "end", cell: (row) => <code class="muted">…{row.id.slice(-7)}</code> },
    ];
    return columns.filter((column) => column !== undefined);
}
