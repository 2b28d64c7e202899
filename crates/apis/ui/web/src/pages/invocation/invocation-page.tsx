/** One invocation: what it does now, what holds it up, and every step so far. */
import { useEffect, useMemo, useRef } from "preact/hooks";
import { Badge, CopyButton, Empty, Note, Time } from "../../components/basics";
import { DeploymentLink } from "../../components/deployment-name";
import { Loaded } from "../../components/loaded";
import { HeldBy } from "../../components/pauses";
import { StatusBadge, Target, isRestartedFailure } from "../../components/status";
import { useDeployments } from "../../data/deployments";
import {
    type Invocation,
    getRestarts,
    isFinal,
    isHeld,
    labelsOf,
    lengthOf,
    useInvocation,
} from "../../data/invocations";
import {
    type Journal,
    type Step,
    countAttempts,
    earlierFailures,
    toSteps,
    useJournal,
    useJournalBytes,
} from "../../data/journal";
import { isLimited } from "../../data/session";
import { type Chain, isWorking, useChain } from "../../data/waiting";
import { messages } from "../../i18n";
import { now } from "../../lib/clock";
import { formatBytes, formatDuration, formatNumber, formatRelative, parseTime } from "../../lib/format";
import { splitFailure } from "../../lib/server-texts";
import { dropped, recent } from "../../lib/preferences";
import { useResource } from "../../lib/resource";
import { Link } from "../../lib/router";
import { shorten, useTitle } from "../../lib/text";
import { SharedCallButton, SharedCallCard } from "../service/shared-call";
import { Actions } from "./actions";
import { CallerState, CallsCard } from "./calls";
import { InputAndResult } from "./input-and-result";
import { Timeline } from "./timeline";
import { Why } from "./why";
import "./invocation.css";

export function InvocationPage({ id }: { id: string }) {
    const invocation = useInvocation(id, { watch: true });
    const target = invocation.data?.target;
    const seen = useRef<string | null>(null);
    if (invocation.data) seen.current = id;
    useEffect(() => {
        if (!target) return;
        recent.value = [{ id, target }, ...recent.value.filter((other) => other.id !== id)].slice(0, 8);
    }, [id, target]);
    useTitle(target);
    return (
        <Loaded resource={invocation} placeholder={<div class="card loading-block" aria-busy="true" />}>
            {(data) => (data ? <Details invocation={data} /> : <Missing id={id} wasSeen={seen.current === id} />)}
        </Loaded>
    );
}

/** `wasSeen`: the invocation has disappeared while its page was open. */
function Missing({ id, wasSeen }: { id: string; wasSeen: boolean }) {
    const t = messages.value;
    const known = dropped.value.find((other) => other.id === id);
    const list = (
        <Link class="button" to={["invocations"]}>
            {t.invocations.title}
        </Link>
    );
    if (known) {
        const isKilled = known.action === "kill";
        return (
            <div class="stack">
                <header class="page-header">
                    <div>
                        <h1>
                            <Target target={known.target} />
                        </h1>
                        <div class="row wrap status-line">
                            <Badge tone={isKilled ? "red" : "grey"}>
                                {isKilled ? t.status.killed : t.status.cancelled}
                            </Badge>
                        </div>
                    </div>
                </header>
                <section class="card">
                    <Empty icon="check" title={t.repair.ended} text={t.repair.dropped}>
                        <code>{id}</code>
                        {list}
                    </Empty>
                </section>
            </div>
        );
    }
    const [title, text] = wasSeen
        ? [t.repair.ended, t.repair.endedText]
        : [t.invocation.unknown, isLimited() ? t.everyday.unknownOrHidden : t.invocation.unknownText];
    return (
        <section class="card">
            <Empty heading="h1" icon={wasSeen ? "check" : "search"} title={title} text={text}>
                <code>{id}</code>
                {list}
            </Empty>
        </section>
    );
}

function Details({ invocation }: { invocation: Invocation }) {
    const journal = useJournal(invocation.id);
    const chain = useChain(invocation.id);
    // Both are read again when the journal changed or an attempt failed.
    const version = `${invocation.journal_size} ${invocation.status} ${invocation.retry_count} ${invocation.modified_at}`;
    useEffect(() => {
        if (journal.data) journal.reload();
        chain.reload();
    }, [version]);
    const steps = useMemo(() => (journal.data ? toSteps(journal.data) : []), [journal.data]);
    const earlier = useMemo(() => earlierFailures(journal.data), [journal.data]);
    const run = `${invocation.id} ${earlier.at(-1)?.at}`;
    const { target_service_name: service, target_service_key: key, scope } = invocation;
    const place = key ? { service, key, scope } : null;
    const awakeables = (!isFinal(invocation) && chain.data?.links[0]?.awakeables) || [];
    return (
        <div class="stack invocation">
            <header class="page-header">
                <div>
                    <h1>
                        <Target target={invocation.target} />
                    </h1>
                    <div class="row wrap status-line">
                        <StatusBadge invocation={invocation} />
                        <span>
                            {isHeld(invocation) ? (
                                <HeldBy blocker={invocation} />
                            ) : (
                                shorten(sentence(invocation, chain.data, steps))
                            )}
                        </span>
                    </div>
                </div>
                <div class="row wrap">
                    {place && <SharedCallButton place={place} />}
                    <Actions invocation={invocation} chain={chain.data} />
                </div>
            </header>
            {place && <SharedCallCard place={place} />}
            {!hasRecovered(invocation, journal.data) && <FailureNote invocation={invocation} />}
            {!isFinal(invocation) && (chain.error || isWaiting(invocation, chain.data)) && <Why chain={chain} />}
            <CallsCard
                invocation={invocation}
                steps={steps}
                isPartial={journal.data?.more ?? false}
                chain={chain.data}
            />
            {earlier.map(({ at, message }) => (
                <Note key={at}>
                    <div class="muted small">
                        {messages.value.plans.earlierFailure} · <Time at={at} />
                    </div>
                    <div class="failure-text">{message}</div>
                </Note>
            ))}
            <Facts invocation={invocation} journal={journal.data} />
            <InputAndResult invocation={invocation} steps={steps} />
            <Timeline key={run} run={run} invocation={invocation} journal={journal} awakeables={awakeables} />
        </div>
    );
}

/** Whether the handler got further since its last failure. */
function hasRecovered(invocation: Invocation, journal: Journal | undefined): boolean {
    if (invocation.status !== "running" && invocation.status !== "suspended") return false;
    const failure = journal?.events.findLast((event) => event.event_type === "TransientError");
    const entry = journal?.entries.at(-1);
    return !!failure && !!entry && entry.index > (failure.after_journal_entry_index ?? 0);
}

/** Short waits need no explanation. */
const minWait = 3000;

function isWaiting({ status, modified_at: modified }: Invocation, chain: Chain | undefined): boolean {
    const link = chain?.links[0];
    const cause = link?.waits_for;
    // A step that repeats after a failure needs an explanation while it runs.
    if ((cause === "run" || cause === "running") && chain?.advice) return true;
    if (!link || isWorking(link)) return false;
    return status !== "running" || now.value - (parseTime(modified) ?? 0) > minWait;
}

/** The status in words: what happens now, or what came of it. */
function sentence(invocation: Invocation, chain: Chain | undefined, steps: Step[]): string {
    const t = messages.value.invocation.sentence;
    const time = now.value;
    const created = parseTime(invocation.created_at) ?? time;
    const open = steps.findLast((step) => step.end === null);
    const when = (text: string | null | undefined) => formatRelative(parseTime(text) ?? time, time);
    switch (invocation.status) {
        case "completed": {
            const duration = formatDuration(lengthOf(invocation, time));
            return invocation.completion_result === "failure" ? t.failed(duration) : t.succeeded(duration);
        }
        case "running":
            if (open?.kind === "Run" && open.name) return t.runningStep(open.name, formatDuration(time - open.begin));
            return awaited(chain) ?? t.running(formatDuration(time - (parseTime(invocation.running_at) ?? created)));
        case "suspended":
        case "pending":
        case "ready":
            return awaited(chain) ?? t[invocation.status];
        case "backing-off": {
            const next = parseTime(invocation.next_retry_at);
            return next === null || next <= time ? t.retryingNow : t.retrying(formatRelative(next, time));
        }
        case "scheduled":
            return t.scheduled(when(invocation.scheduled_start_at));
        default:
            return t[invocation.status];
    }
}

function awaited(chain: Chain | undefined): string | null {
    const t = messages.value.invocation.sentence;
    const [link, next] = chain?.links ?? [];
    switch (link?.waits_for) {
        case "sleep":
            return t.sleeping(formatRelative(Math.max(parseTime(link.until) ?? 0, now.value), now.value));
        case "limit":
            return link.rule ? t.held(link.rule) : t.pending;
        case "call":
            return next ? t.awaiting(next.target) : t.suspended;
        case "promise":
        case "step":
            return t.awaiting(link.name ?? "");
        case "signal":
            return t.suspended;
        default:
            return null;
    }
}

function FailureNote({ invocation }: { invocation: Invocation }) {
    const t = messages.value.invocation;
    const text = invocation.completion_failure ?? (isFinal(invocation) ? null : invocation.last_failure);
    if (!text) return null;
    const { code, message, stack } = splitFailure(text);
    const explanation = t.codes[invocation.last_failure_error_code ?? ""];
    return (
        <Note tone={isRestartedFailure(invocation) ? "grey" : isFinal(invocation) ? "red" : "amber"}>
            <div class="muted small">
                {isFinal(invocation) ? t.failure : t.lastFailure}
                {code && ` · ${code}`}
                {invocation.last_failure_error_code && ` · ${invocation.last_failure_error_code}`}
            </div>
            <div class="failure-text">{message}</div>
            {explanation && <div class="muted">{explanation}</div>}
            {stack && (
                <details>
                    <summary>{t.stack}</summary>
                    <pre tabIndex={0}>{stack}</pre>
                </details>
            )}
        </Note>
    );
}

function Facts({ invocation, journal }: { invocation: Invocation; journal: Journal | undefined }) {
    const t = messages.value.invocation;
    const bytes = useJournalBytes(invocation.id, journal);
    const { data: restarts = [] } = useResource(isFinal(invocation) ? `restarts:${invocation.id}` : null, (signal) =>
        getRestarts(invocation.id, signal),
    );
    const deployment = invocation.pinned_deployment_id ?? invocation.last_attempt_deployment_id;
    const registered = useDeployments().data?.find(({ id }) => id === deployment);
    const sdk = invocation.last_attempt_server ?? registered?.sdk_version;
    const attempts = useAttempts(invocation, journal);
    const facts: [string, preact.ComponentChildren][] = [
        [
            messages.value.invocations.id,
            <span class="row copied">
                <code class="truncate" title={invocation.id}>
                    {invocation.id}
                </code>
                <CopyButton text={invocation.id} />
            </span>,
        ],
        [t.created, <Time at={parseTime(invocation.created_at)} />],
    ];
    if (invocation.scheduled_start_at)
        facts.push([t.scheduledFor, <Time at={parseTime(invocation.scheduled_start_at)} />]);
    const { target_service_name: service, target_service_key: key, scope } = invocation;
    if (scope) {
        facts.push([
            messages.value.limits.scope,
            <Link class="link truncate" to={["invocations"]} query={{ scope }}>
                {scope}
            </Link>,
        ]);
    }
    if (key) {
        facts.push([
            messages.value.invocations.key,
            <Link class="link truncate" to={["invocations"]} query={{ service, key, scope }} title={key}>
                {key}
            </Link>,
        ]);
        facts.push([
            messages.value.frame.pages.state,
            <Link class="link" to={["state", service, key]} query={{ scope }}>
                {t.viewState}
            </Link>,
        ]);
    }
    facts.push([t.calledBy, <Caller invocation={invocation} />]);
    if (deployment) facts.push([t.deployment, <DeploymentLink id={deployment} />]);
    if (sdk) facts.push(["SDK", <span title={sdk}>{sdk.replace(/^restate-sdk-/, "")}</span>]);
    if (attempts) facts.push([t.attempts, attempts]);
    if (bytes) facts.push([t.journal, formatBytes(bytes)]);
    const { completion_retention_ms: retention = 0, journal_retention_ms: journalRetention = 0 } = invocation;
    facts.push([t.expires, <Expiry invocation={invocation} retention={retention} />]);
    if (bytes && journalRetention < retention)
        facts.push([t.journalExpires, <Expiry invocation={invocation} retention={journalRetention} />]);
    if (invocation.idempotency_key && !isGenerated(invocation))
        facts.push([
            t.idempotencyKey,
            <code class="truncate" title={invocation.idempotency_key}>
                {invocation.idempotency_key}
            </code>,
        ]);
    const labels = labelsOf(invocation).map(([name, value]) => `${name}=${value}`);
    if (labels.length > 0) {
        facts.push([
            messages.value.repair.labels,
            <span class="row wrap">
                {labels.map((label) => (
                    <Link
                        key={label}
                        class="link mono truncate"
                        to={["invocations"]}
                        query={{ q: label }}
                        title={label}
                    >
                        {label}
                    </Link>
                ))}
            </span>,
        ]);
    }
    if (invocation.restarted_from && invocation.restarted_from !== invocation.id) {
        facts.push([t.restartedFrom, <ShortLink id={invocation.restarted_from} />]);
    }
    if (restarts.length > 0) {
        facts.push([
            t.restartedAs,
            <span class="row wrap">
                {restarts.map((id) => (
                    <ShortLink key={id} id={id} />
                ))}
            </span>,
        ]);
    }
    if (invocation.trace_id)
        facts.push([
            t.trace,
            <code class="truncate" title={invocation.trace_id}>
                {invocation.trace_id}
            </code>,
        ]);
    return (
        <section class="card">
            <dl class="facts flow body">
                {facts.map(([name, value]) => (
                    <div
                        key={name}
                        class={
                            [messages.value.invocations.id, t.trace, messages.value.repair.labels].includes(name)
                                ? "double"
                                : undefined
                        }
                    >
                        <dt>{name}</dt>
                        <dd>{value}</dd>
                    </div>
                ))}
            </dl>
        </section>
    );
}

function useAttempts(invocation: Invocation, journal: Journal | undefined): string | null {
    const t = messages.value.invocation;
    const events = journal?.events ?? [];
    const { count, isExact } = countAttempts(invocation, events, invocation.retries ?? 0);
    if (isExact) return formatNumber(count);
    if (count > 0) return t.atLeast(formatNumber(count));
    return journal && journal.entries.length > 1 ? t.noRetries : null;
}

function Expiry({ invocation, retention }: { invocation: Invocation; retention: number }) {
    const at = isFinal(invocation)
        ? (parseTime(invocation.completed_at ?? invocation.modified_at) ?? 0) + retention
        : null;
    // A retention can reach beyond the range of dates.
    if (at !== null && at < Date.UTC(9999, 0)) return <Time at={at} />;
    return <>{messages.value.invocation.afterEnd(retention ? formatDuration(retention) : "")}</>;
}

function ShortLink({ id }: { id: string }) {
    return (
        <Link class="link mono" to={["invocations", id]} title={id}>
            …{id.slice(-8)}
        </Link>
    );
}

const crockford = "0123456789ABCDEFGHJKMNPQRSTVWXYZ";

/** The ingress adds a ULID of the same moment as the key of calls that have none. */
function isGenerated({ idempotency_key: key, created_at }: Invocation): boolean {
    if (!key || !/^[0-7][0-9A-HJKMNP-TV-Z]{25}$/i.test(key)) return false;
    const at = [...key.slice(0, 10)].reduce((time, digit) => time * 32 + crockford.indexOf(digit), 0);
    // The first five of the 48 bits are not part of the time.
    return Math.abs((at % 2 ** 43) - (parseTime(created_at) ?? 0)) < 1000;
}

function Caller({ invocation }: { invocation: Invocation }) {
    const t = messages.value.invocation;
    const { invoked_by_id: id, invoked_by_target: target } = invocation;
    if (id) {
        return (
            <span class="row wrap">
                <Link class="link" to={["invocations", id]} title={id}>
                    {target ?? id}
                </Link>
                <CallerState id={id} callee={invocation} />
            </span>
        );
    }
    return <>{invocation.invoked_by_subscription_id ? t.subscription : (invocation.client ?? t.ingress)}</>;
}
