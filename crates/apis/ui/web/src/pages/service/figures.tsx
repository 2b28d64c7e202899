/** Results and latency of a service by handler and deployment, with its releases. */
import { Chips, Note, Time } from "../../components/basics";
import { Chart, ReleaseMark, seriesClass } from "../../components/chart";
import { DeploymentName, useDeploymentNames } from "../../components/deployment-name";
import { Select } from "../../components/fields";
import { Loaded } from "../../components/loaded";
import { type Column, Table } from "../../components/table";
import {
    type Counts,
    type Figures,
    type Range,
    type Total,
    fittingRange,
    formatQuantile,
    linesOf,
    ranges,
    useFigures,
} from "../../data/figures";
import type { Service } from "../../data/services";
import { messages } from "../../i18n";
import { formatCount, formatDuration, parseTime } from "../../lib/format";
import { query, setQuery } from "../../lib/router";
import { SentCard } from "./sent";
import "./figures.css";

const charted = ["succeeded", "failed", "failed_attempts"] as const;
const counted = ["succeeded", "failed", "cancelled", "failed_attempts"] as const;
const shownReleases = 10;

export function FiguresCard({ service }: { service: Service }) {
    const day = useFigures(service.name, "1d");
    const chosen = ranges.find((range) => range === query.value.get("last"));
    if (!chosen && day.data === undefined && !day.error) return <div class="card loading-block" aria-busy="true" />;
    return <RangeCard service={service} range={chosen ?? (day.data ? fittingRange(day.data) : "1d")} />;
}

function RangeCard({ service, range }: { service: Service; range: Range }) {
    const t = messages.value.figures;
    // `handler` opens the form for a call.
    const handler = query.value.get("of") ?? "";
    const figures = useFigures(service.name, range, handler);
    if (figures.data === null) return null;
    const known = [
        ...service.handlers.map(({ name }) => name),
        ...(figures.data?.totals ?? []).map((it) => it.handler),
    ];
    const handlers = [...new Set([...known, handler])].filter(Boolean);
    return (
        <>
            <section class="card figures" aria-label={t.title}>
                <header class="wrap">
                    <h2>{t.title}</h2>
                    <div class="row wrap push">
                        <Chips
                            label={t.range}
                            value={range}
                            choices={ranges.map((value) => ({ value, label: t.ranges[value] }))}
                            onChange={(last) => setQuery({ last })}
                        />
                        <Select
                            aria-label={t.handler}
                            value={handler}
                            any={t.allHandlers}
                            choices={handlers}
                            onValue={(of) => setQuery({ of })}
                        />
                    </div>
                </header>
                <Loaded resource={figures} placeholder={<div class="loading-block" aria-busy="true" />}>
                    {(data) => data && <Content service={service.name} figures={data} />}
                </Loaded>
            </section>
            {figures.data && <SentCard totals={figures.data.totals} />}
        </>
    );
}

function Content({ service, figures }: { service: string; figures: Figures }) {
    const t = messages.value.figures;
    const addressOf = useDeploymentNames();
    const nameOf = (id: string | null) => (id === null ? t.noDeployment : addressOf(id));
    const named = (id: string | null) => (
        <span class="named">
            <i class={`swatch ${seriesClass(figures.deployments.findIndex((it) => it.deployment === id))}`} />
            {id === null ? t.noDeployment : <DeploymentName id={id} />}
        </span>
    );
    // One colour for each deployment. All measures but the first are dashed.
    const seriesOf = (measures: (keyof Counts)[]) =>
        figures.deployments.flatMap((history, index) =>
            measures.map((measure, at) => ({
                look: `${seriesClass(index)} ${at > 0 ? "dashed" : ""}`,
                name: `${nameOf(history.deployment)} · ${t[measure]}`,
                lines: linesOf(history, measure, figures.period_ms, Date.parse(figures.to)),
            })),
        );
    const releases = figures.releases.map((release) => ({ ...release, name: nameOf(release.deployment) }));
    const isEmpty = figures.totals.length === 0;
    const per = t.per(formatDuration(figures.period_ms));
    return (
        <>
            <div class="body stack">
                {!figures.complete && <Note tone="amber">{t.incomplete}</Note>}
                {isEmpty ? (
                    <p class="muted">{t.none}</p>
                ) : (
                    <>
                        <ul class="legend">
                            {figures.deployments.map(({ deployment }) => (
                                <li key={deployment} class="truncate">
                                    {named(deployment)}
                                </li>
                            ))}
                        </ul>
                        <div class="charts">
                            {charted.map((measure) => (
                                <Chart
                                    key={measure}
                                    title={t[measure]}
                                    subtitle={per}
                                    series={seriesOf([measure])}
                                    format={formatCount}
                                    {...{ figures, releases }}
                                />
                            ))}
                            <Chart
                                title={t.latency}
                                subtitle={t.percentiles}
                                series={seriesOf(["p50_ms", "p99_ms"])}
                                format={formatDuration}
                                {...{ figures, releases }}
                            />
                        </div>
                    </>
                )}
                {figures.releases.length > 0 && (
                    <ol class="releases muted" aria-label={t.releases}>
                        {figures.releases.slice(-shownReleases).map(({ at, kind, deployment, reason }, index) => (
                            <li key={index}>
                                <ReleaseMark kind={kind} /> <Time at={parseTime(at)} /> ·{" "}
                                {messages.value.traffic.releases[kind]} · {nameOf(deployment)}
                                {reason && ` · ${reason}`}
                            </li>
                        ))}
                    </ol>
                )}
            </div>
            {!isEmpty && (
                <Table
                    label={t.totals}
                    columns={columnsOf(named)}
                    rows={figures.totals}
                    keyOf={({ handler, deployment }) => `${handler} ${deployment}`}
                    linkTo={({ handler }) => ({
                        to: ["invocations"],
                        query: { service, handler, since: figures.from },
                    })}
                />
            )}
        </>
    );
}

function columnsOf(named: (deployment: string | null) => preact.ComponentChildren): Column<Total>[] {
    const t = messages.value.figures;
    const wide = { width: "minmax(0, 1fr)", narrow: "minmax(0, 1fr)" };
    return [
        { title: t.handler, ...wide, cell: ({ handler }) => <strong>{handler}</strong> },
        {
            title: messages.value.invocation.deployment,
            ...wide,
            narrow: "minmax(0, 1.5fr)",
            cell: ({ deployment }) => named(deployment),
        },
        ...counted.map((measure): Column<Total> => ({
            title: t[measure],
            width: measure === "failed_attempts" ? "112px" : "80px",
            narrow: measure === "succeeded" || measure === "failed" ? "64px" : undefined,
            align: "end",
            cell: (row) => (row[measure] > 0 ? formatCount(row[measure]) : <span class="muted">0</span>),
        })),
        ...(["p50_ms", "p99_ms"] as const).map((measure): Column<Total> => ({
            title: t[measure],
            width: "88px",
            align: "end",
            cell: (row) => (row[measure] === null ? <span class="muted">–</span> : formatQuantile(row[measure], row)),
        })),
    ];
}
