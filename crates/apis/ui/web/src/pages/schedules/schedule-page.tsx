/** One schedule: its next times, its latest runs, and what can be done with it. */
import { Badge, Note, Prose, Time } from "../../components/basics";
import { Loaded } from "../../components/loaded";
import { PayloadView } from "../../components/payload";
import { type Column, Table } from "../../components/table";
import { Unknown } from "../../components/unknown";
import {
    type Run,
    type Schedule,
    type ScheduleDetails,
    hasNoRunLeft,
    targetOf,
    useSchedule,
} from "../../data/schedules";
import { may } from "../../data/session";
import { messages } from "../../i18n";
import { formatDateTime, formatInZone, formatNumber, parseTime, translateDuration } from "../../lib/format";
import { Link } from "../../lib/router";
import { useTitle } from "../../lib/text";
import { fromText } from "../../values/payload";
import { Actions } from "./actions";
import { RunBadge, timesOf } from "./texts";
import { TriggeredRuns } from "./triggered-runs";
import "./schedules.css";

export function SchedulePage({ name }: { name: string }) {
    const t = messages.value.schedules;
    const details = useSchedule(name);
    useTitle(name);
    return (
        <Loaded resource={details} placeholder={<div class="card loading-block" aria-busy="true" />}>
            {(data) => (data ? <Details {...data} /> : <Unknown name={name} list="schedules" texts={t} />)}
        </Loaded>
    );
}

/** The time zone in which cron expressions apply. Undefined for intervals. */
const zoneOf = ({ interval, time_zone }: Schedule) => (interval ? undefined : (time_zone ?? "UTC"));

function Details({ schedule, input, times }: ScheduleDetails) {
    const t = messages.value.schedules;
    return (
        <div class="stack">
            <header class="page-header">
                <div>
                    <h1>{schedule.name}</h1>
                    <StatusLine schedule={schedule} />
                </div>
                {may("operate") && <Actions schedule={schedule} />}
            </header>
            {hasNoRunLeft(schedule) && (
                <Note>
                    <Prose text={t.noRunLeftText(schedule.runs)} />
                </Note>
            )}
            {schedule.problem && (
                <Note tone="amber">
                    {t.problem} {schedule.problem}
                </Note>
            )}
            {schedule.backfill && (
                <Note>{t.backfill(formatInZone(Date.parse(schedule.backfill.until), zoneOf(schedule)))}</Note>
            )}
            <Facts schedule={schedule} />
            {input !== undefined && (
                <PayloadView
                    title={messages.value.invocation.input}
                    file={schedule.name}
                    id={`schedule:${schedule.name}`}
                    version={input}
                    load={async () => fromText(input)}
                />
            )}
            <TriggeredRuns schedule={schedule} />
            <div class="schedule-columns">
                <section class="card" aria-labelledby="runs">
                    <header>
                        <h2 id="runs">{t.latest}</h2>
                        <span class="muted">{zoneOf(schedule)}</span>
                    </header>
                    {schedule.history?.length ? (
                        <Table
                            label={t.latest}
                            columns={runColumns(zoneOf(schedule))}
                            rows={schedule.history}
                            keyOf={({ scheduled_at, status }) => scheduled_at + status}
                        />
                    ) : (
                        <div class="calm">{t.noRuns}</div>
                    )}
                </section>
                <NextTimes schedule={schedule} times={times} />
            </div>
        </div>
    );
}

function StatusLine({ schedule }: { schedule: Schedule }) {
    const t = messages.value.schedules;
    const next = parseTime(schedule.next_run_at);
    return (
        <div class="row wrap status-line">
            {schedule.paused ? (
                <>
                    <Badge tone="amber">{t.paused}</Badge>
                    <span>{schedule.note || t.pausedText}</span>
                </>
            ) : next === null ? (
                <>
                    <Badge>{t.ended}</Badge>
                    <span>{t.endedText}</span>
                </>
            ) : (
                <>
                    <Badge tone="green">{t.active}</Badge>
                    <span>
                        {t.nextRun}: <Time at={next} />
                    </span>
                </>
            )}
        </div>
    );
}

function Facts({ schedule }: { schedule: Schedule }) {
    const t = messages.value.schedules;
    const { service, handler, runs, max_runs: most } = schedule;
    const time = (text?: string | null) => text && formatDateTime(Date.parse(text));
    const facts: [string, preact.ComponentChildren][] = [
        [
            t.handler,
            <Link class="link" to={["services", service]} query={{ handler }}>
                {targetOf(schedule)}
            </Link>,
        ],
        [t.times, timesOf(schedule)],
        [t.offset, schedule.offset && translateDuration(schedule.offset)],
        [t.jitter, schedule.jitter && translateDuration(schedule.jitter)],
        [t.start, time(schedule.start)],
        [t.end, time(schedule.end)],
        [t.overlap, t.policies[schedule.overlap]],
        [t.catchUp, schedule.catch_up_latest ? t.catchUpLatest : translateDuration(schedule.catch_up_window)],
        [t.count, most ? t.of(formatNumber(runs), formatNumber(most)) : formatNumber(runs)],
        [t.modified, <Time at={parseTime(schedule.modified_at)} />],
    ];
    return (
        <section class="card">
            <dl class="facts body schedule-facts">
                {facts.map(([name, value]) =>
                    value ? (
                        <div key={name} class={name === t.handler || name === t.times ? "double" : undefined}>
                            <dt>{name}</dt>
                            <dd>{value}</dd>
                        </div>
                    ) : null,
                )}
            </dl>
        </section>
    );
}

function runColumns(zone: string | undefined): Column<Run>[] {
    const t = messages.value.schedules;
    const time = (run: Run) => {
        const at = Date.parse(run.scheduled_at);
        const last = parseTime(run.until) ?? at;
        const first = formatInZone(at, zone);
        return last > at ? `${first} – ${formatInZone(last, zone)}` : first;
    };
    return [
        {
            title: t.time,
            width: "minmax(192px, 1fr)",
            narrow: "minmax(0, 1fr)",
            cell: (run) =>
                run.invocation_id ? (
                    <Link class="cover" to={["invocations", run.invocation_id]}>
                        {time(run)}
                    </Link>
                ) : (
                    <span title={time(run)}>{time(run)}</span>
                ),
        },
        { title: t.result, width: "104px", narrow: "96px", cell: (run) => <RunBadge run={run} /> },
        {
            title: t.reason,
            width: "minmax(0, 1fr)",
            cell: ({ reason, failure, backfill }) => {
                const text = reason
                    ? t.reasons[reason]
                    : (failure?.split("\n")[0] ?? (backfill ? t.backfilled : undefined));
                return (
                    <span class="muted" title={text}>
                        {text}
                    </span>
                );
            },
        },
    ];
}

function NextTimes({ schedule, times }: Omit<ScheduleDetails, "input">) {
    const t = messages.value.schedules;
    const zone = zoneOf(schedule);
    return (
        <section class="card" aria-labelledby="next">
            <header>
                <h2 id="next">{t.next}</h2>
                {zone && <span class="muted">{zone}</span>}
            </header>
            {times.length > 0 ? (
                <ol class={`next-times ${schedule.paused ? "muted" : ""}`}>
                    {times.map((time) => (
                        <li key={time}>
                            <span>{formatInZone(Date.parse(time), zone)}</span>
                            <span class="muted">
                                <Time at={Date.parse(time)} />
                            </span>
                        </li>
                    ))}
                </ol>
            ) : (
                <div class="calm">{t.endedText}</div>
            )}
        </section>
    );
}
