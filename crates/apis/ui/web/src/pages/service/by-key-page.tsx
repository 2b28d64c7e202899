/** The runs of a workflow or the objects of a service, one row for each key. */
import { Chips, Empty, Note, Time } from "../../components/basics";
import { KeySearch, keyFilter } from "../../components/key-search";
import { Loaded } from "../../components/loaded";
import { PeriodFilter } from "../../components/period-filter";
import { ScopeTag, invocationColumns } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { Unknown } from "../../components/unknown";
import { type KeyedObject, type Run, findObjects, findRuns, runFilters } from "../../data/by-key";
import { runHandlerOf, useService } from "../../data/services";
import { type KeyFilter, type ScopedKey, linkToState } from "../../data/state";
import { messages } from "../../i18n";
import { formatBytes, formatCount, parseTime } from "../../lib/format";
import { periodOf } from "../../lib/period";
import { type Resource, invalidate, useResource } from "../../lib/resource";
import { Link, type Query, query, setQuery } from "../../lib/router";
import { useTitle } from "../../lib/text";

export function ByKeyPage({ service }: { service: string }) {
    const t = messages.value;
    const resource = useService(service);
    const handler = runHandlerOf(resource.data);
    const keys = keyFilter();
    useTitle(service);
    if (resource.data === null) return <Unknown name={service} list="services" texts={t.service} />;
    return (
        <Loaded resource={resource} placeholder={<div class="card loading-block" aria-busy="true" />}>
            {() => (
                <>
                    <header class="page-header">
                        <div>
                            <h1>{service}</h1>
                            <div class="status-line muted">{handler ? t.byKey.runs : t.byKey.objects}</div>
                        </div>
                        <Link class="button" to={["services", service]}>
                            {t.overview.service}
                        </Link>
                    </header>
                    <KeySearch onRepeat={() => invalidate("by-key:")} />
                    {handler ? (
                        <Runs service={service} handler={handler} keys={keys} />
                    ) : (
                        <Objects service={service} keys={keys} />
                    )}
                </>
            )}
        </Loaded>
    );
}

function Runs({ service, handler, keys }: { service: string; handler: string; keys: KeyFilter }) {
    const t = messages.value;
    const filter = runFilters.find((name) => name === query.value.get("status")) ?? "all";
    const period = periodOf(query.value);
    const runs = useResource(`by-key:${JSON.stringify([service, keys, filter, period])}`, (signal) =>
        findRuns(service, handler, keys, filter, period, signal),
    );
    const labels = { ...t.status, all: t.common.all, unfinished: t.byKey.unfinished };
    return (
        <>
            <div class="filters">
                <Chips
                    label={t.invocations.filter}
                    value={filter}
                    choices={runFilters.map((value) => ({
                        value,
                        label: labels[value],
                        count: runs.data?.totals?.[value],
                    }))}
                    onChange={(status) => setQuery({ status: status === "all" ? null : status })}
                />
                <div class="row push">
                    <PeriodFilter />
                </div>
            </div>
            <List<Run>
                label={t.byKey.runs}
                found={runs}
                columns={invocationColumns({ duration: true }).slice(1)}
                linkTo={({ id }) => ({ to: ["invocations", id] })}
            />
        </>
    );
}

function Objects({ service, keys }: { service: string; keys: KeyFilter }) {
    const t = messages.value;
    const objects = useResource(`by-key:${JSON.stringify([service, keys])}`, (signal) =>
        findObjects(service, keys, signal),
    );
    const column = (title: string, cell: Column<KeyedObject>["cell"], narrow?: string): Column<KeyedObject> => ({
        title,
        width: "104px",
        narrow,
        align: "end",
        cell,
    });
    const columns = [
        column(t.byKey.unfinished, (row) => formatCount(row.unfinished ?? 0), "80px"),
        column(t.status.succeeded, (row) => formatCount(row.succeeded ?? 0)),
        column(t.status.failed, (row) => formatCount(row.failed ?? 0), "56px"),
        column(t.status.cancelled, (row) => formatCount(row.cancelled ?? 0)),
        column(t.frame.pages.state, ({ size }) => (size === undefined ? "–" : formatBytes(size))),
        column(t.byKey.lastActive, (row) => <Time at={parseTime(row.active_at)} />),
    ];
    return (
        <List
            label={t.byKey.objects}
            found={objects}
            columns={columns}
            linkTo={(row) => linkToState({ service, ...row })}
        />
    );
}

interface ListProps<Row> {
    label: string;
    found: Resource<{ rows: Row[]; isCut: boolean }>;
    /** Those after the key. */
    columns: Column<Row>[];
    linkTo: (row: Row) => { to: string[]; query?: Query };
}

function List<Row extends ScopedKey>({ label, found, columns, linkTo }: ListProps<Row>) {
    const t = messages.value;
    const first: Column<Row> = {
        title: t.invocations.key,
        width: "minmax(0, 2fr)",
        narrow: "minmax(0, 1fr)",
        cell: ({ key, scope }) => (
            <>
                <ScopeTag scope={scope} />
                <strong>{key}</strong>
            </>
        ),
    };
    return (
        <Loaded resource={found} placeholder={<div class="card loading-block" aria-busy="true" />}>
            {({ rows, isCut }) => (
                <div class="stack">
                    {isCut && <Note>{t.byKey.cut}</Note>}
                    <section class="card">
                        {rows.length === 0 ? (
                            <Empty icon="search" title={t.byKey.none} />
                        ) : (
                            <Table
                                label={label}
                                columns={[first, ...columns]}
                                rows={rows}
                                keyOf={(row) => JSON.stringify(linkTo(row))}
                                linkTo={linkTo}
                            />
                        )}
                    </section>
                </div>
            )}
        </Loaded>
    );
}
