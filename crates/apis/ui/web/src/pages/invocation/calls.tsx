/** Which calls of an invocation have failed or are stuck, and whether a caller still waits. */
import { useEffect } from "preact/hooks";
import { Badge } from "../../components/basics";
import { StatusBadge, Target, failureOf } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { type Callee, isCall, maxCallees, relationOf, useCallees } from "../../data/callees";
import { type Invocation, isFinal, isHeld, shownStatus, useInvocation } from "../../data/invocations";
import { type Step, toSteps, useJournal } from "../../data/journal";
import { type Chain, useChain } from "../../data/waiting";
import { messages } from "../../i18n";
import { isNarrow } from "../../lib/preferences";

interface Call {
    step: Step;
    /** Its position among the calls, from 1. */
    number: number;
    /** Undefined if it is no longer stored, or the user may not see it. */
    callee: Callee | undefined;
}

const results = ["failed", "stuck", "unfinished", "succeeded", "cancelled", "unknown"] as const;
type Result = (typeof results)[number];

function resultOf({ step, callee }: Call): Result {
    if (callee && ["cancelled", "killed"].includes(shownStatus(callee))) return "cancelled";
    // The result that the caller has received counts, even if the callee was restarted later.
    if (step.kind === "Call" && step.end !== null) return step.failed ? "failed" : "succeeded";
    if (!callee) return "unknown";
    if (isFinal(callee)) return callee.completion_result === "failure" ? "failed" : "succeeded";
    return callee.status === "backing-off" || callee.status === "paused" || isHeld(callee) ? "stuck" : "unfinished";
}

/** They fit on one screen with the header of the page. */
const maxListed = 8;

interface CallsProps {
    invocation: Invocation;
    steps: Step[];
    /** The journal has further steps. */
    isPartial: boolean;
    chain: Chain | undefined;
}

/** Shown for several calls, or for one that has failed or is stuck. */
export function CallsCard({ invocation, steps, isPartial, chain }: CallsProps) {
    const t = messages.value.everyday.calls;
    const made = steps.filter(isCall);
    const unsettled = made.filter((step) => step.kind !== "Call" || step.end === null || step.failed);
    const callees = useCallees(invocation.id, unsettled.slice(0, maxCallees));
    useEffect(callees.reload, [made.length, unsettled.length]);
    const calls = made.map((step, index) => ({
        step,
        number: index + 1,
        callee: callees.data?.get(step.callee ?? ""),
    }));
    const having = (result: Result) => calls.filter((call) => resultOf(call) === result);
    const troubled = [...having("failed"), ...having("stuck")];
    // Many of one kind must not hide the other kind.
    const failedRoom = maxListed - Math.min(having("stuck").length, maxListed / 2);
    const listed = [...having("failed").slice(0, failedRoom), ...having("stuck")].slice(0, maxListed);
    if (calls.length < 2 && troubled.length === 0) return null;
    const counts = results.flatMap((result) => {
        const count = having(result).length;
        // Until the callees are loaded, nothing is known about them.
        return count > 0 && (result !== "unknown" || callees.data) ? t.results[result](count) : [];
    });
    const open = made.filter((step) => step.kind === "Call" && step.end === null).length;
    const waits = chain?.links[0]?.waits_for === "call";
    // A handler that is paused or sleeps can still await a call later, so only the rows say that it has given one up.
    const sentence = open > 0 && (isFinal(invocation) ? t.hasEnded : waits ? t.waits : t.lacksResults(open));
    return (
        <section class="card" aria-label={t.title}>
            <header class="wrap">
                <h2>{t.title}</h2>
                <span>{t.summary(calls.length, counts)}</span>
                {sentence && <strong>{sentence}</strong>}
                {isPartial && <span class="muted">{t.partial}</span>}
            </header>
            {troubled.length > 0 && (
                <Table
                    label={t.troubled}
                    columns={columns(invocation)}
                    rows={listed}
                    keyOf={({ number }) => String(number)}
                    linkTo={({ step, callee }) =>
                        callee && !callee.lacksPage
                            ? { to: ["invocations", callee.id] }
                            : { to: ["invocations", invocation.id], query: { step: String(step.index) } }
                    }
                />
            )}
            {troubled.length > maxListed && <div class="calm">{t.more(troubled.length - maxListed)}</div>}
        </section>
    );
}

function columns(caller: Invocation): Column<Call>[] {
    const { invocations: t, everyday, status } = messages.value;
    const failure = ({ callee }: Call) => (callee ? failureOf(callee) : everyday.calls.notStored);
    return [
        {
            title: t.target,
            width: "minmax(200px, 2fr)",
            narrow: "minmax(0, 1fr)",
            cell: (call) => (
                <>
                    <Target target={call.step.name} />
                    {isNarrow.value && <small>{failure(call)}</small>}
                </>
            ),
        },
        { title: everyday.calls.number, width: "56px", cell: ({ number }) => `#${number}` },
        {
            title: t.status,
            width: "112px",
            narrow: "90px",
            cell: ({ callee }) =>
                callee ? <StatusBadge invocation={callee} /> : <Badge tone="red">{status.failed}</Badge>,
        },
        {
            title: t.details,
            width: "minmax(0, 3fr)",
            cell: (call) => <span title={failure(call)}>{failure(call)}</span>,
        },
        {
            title: everyday.calls.caller,
            width: "minmax(0, 2fr)",
            cell: ({ step, callee }) => callee && <RelationText caller={caller} call={step} callee={callee.id} />,
        },
    ];
}

function RelationText({ caller, call, callee }: { caller: Invocation; call: Step; callee: string }) {
    const link = useChain(callee).data?.links[0];
    return <>{link && messages.value.everyday.relations[relationOf(caller, call, link.abandoned === true)]}</>;
}

/** The status of the caller of an invocation, and whether it still waits for the result. */
export function CallerState({ id, callee }: { id: string; callee: Invocation }) {
    const caller = useInvocation(id).data;
    const journal = useJournal(id);
    useEffect(() => {
        if (journal.data) journal.reload();
    }, [caller?.journal_size]);
    if (!caller) return null;
    const call = journal.data && toSteps(journal.data).find((step) => isCall(step) && step.callee === callee.id);
    return (
        <>
            <StatusBadge invocation={caller} />
            {call && <RelationText caller={caller} call={call} callee={callee.id} />}
        </>
    );
}
