/** The runs of a workflow or the objects of a service, one row for each key. */
import { useEffect, useMemo } from "preact/hooks";
import { Badge, Chips, Empty, Note, Time } from "../../components/basics";
import { Coverage } from "../../components/coverage";
import { Select } from "../../components/fields";
import { KeySearch, keyFilter } from "../../components/key-search";
import { Loaded } from "../../components/loaded";
import { PeriodFilter } from "../../components/period-filter";
import { ScopeTag, StatusBadge, invocationColumns } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { Unknown } from "../../components/unknown";
import { type KeyedObject, type Run, findObjects, findRuns, runFilters } from "../../data/by-key";
import { useIncidents } from "../../data/incidents";
import type { Summary } from "../../data/invocations";
import { type Previewed, findCandidates, usePreviewed } from "../../data/previewed";
import { type Service, runHandlerOf, useCounts, useServices } from "../../data/services";
import { type KeyFilter, type ScopedKey, linkToState } from "../../data/state";
import { messages } from "../../i18n";
import { formatBytes, formatCount, parseTime } from "../../lib/format";
import { periodOf } from "../../lib/period";
import { invalidate } from "../../lib/resource";
import { Link, type Query, navigate, query, setQuery, to } from "../../lib/router";
import { markSpaces, useTitle } from "../../lib/text";

/** The pages of the menu, by the type of their services. */
const pageOfType = { Workflow: "workflows", VirtualObject: "objects" } as const;
type KeyedType = keyof typeof pageOfType;

export const WorkflowsPage = ({ service }: { service?: string }) => <Page type="Workflow" name={service} />;
export const ObjectsPage = ({ service }: { service?: string }) => <Page type="VirtualObject" name={service} />;

/** Opens the page of the menu that has the keys of a service, for links that do not know its type. */
export function ByKeyPage({ service }: { service: string }) {
    const services = useServices();
    const type = services.data?.find(({ name }) => name === service)?.ty;
    const page = type === "Workflow" ? "workflows" : "objects";
    useEffect(() => {
        if (services.data) navigate(to([page, service], Object.fromEntries(query.value)), { replace: true });
    }, [services.data]);
    return <Loaded resource={services}>{() => null}</Loaded>;
}

/** Without a name, it shows the first service of the type that has invocations. */
function Page({ type, name }: { type: KeyedType; name: string | undefined }) {
    const t = messages.value;
    const services = useServices();
    const page = pageOfType[type];
    const own = services.data?.filter(({ ty }) => ty === type) ?? [];
    const counts = useCounts();
    const isKnown = name !== undefined || counts.data !== undefined || counts.error !== null;
    const firstUsed = own.find((service) => counts.data?.counts?.some((row) => row.service === service.name));
    // The choice must not change while the user looks at the page.
    const first = useMemo(() => (firstUsed ?? own[0])?.name, [isKnown, own.length]);
    const service = own.find((service) => service.name === (name ?? first));
    const handler = runHandlerOf(service);
    useTitle(service?.name);
    if (services.data && name !== undefined && !service)
        return <Unknown name={name} list="services" texts={t.service} />;
    return (
        <>
            <header class="page-header">
                <div>
                    <h1>{t.frame.pages[page]}</h1>
                </div>
                {service && (
                    <Link class="button" to={["services", service.name]}>
                        {t.overview.service}
                    </Link>
                )}
            </header>
            <Loaded resource={services} placeholder={<div class="card loading-block" aria-busy="true" />}>
                {() =>
                    !isKnown ? (
                        <div class="card loading-block" aria-busy="true" />
                    ) : service ? (
                        <div class="stack">
                            <Choice page={page} services={own} chosen={service.name} />
                            <KeySearch onRepeat={() => invalidate("by-key:")} />
                            {handler ? (
                                <Runs service={service.name} handler={handler} keys={keyFilter()} />
                            ) : (
                                <Objects service={service.name} keys={keyFilter()} />
                            )}
                        </div>
                    ) : (
                        <section class="card">
                            <Empty icon={page} title={t.byKey.without[page]} text={t.byKey.explained[page]} />
                        </section>
                    )
                }
            </Loaded>
        </>
    );
}

/** More links would push the list out of view. */
const maxLinks = 16;

/** The services of the page, each with the number of its unfinished invocations and of its open failures. */
function Choice({ page, services, chosen }: { page: string; services: Service[]; chosen: string }) {
    const t = messages.value;
    const counts = useCounts().data?.counts ?? [];
    const incidents = useIncidents().data?.incidents ?? [];
    const failed = (name: string) =>
        incidents.reduce(
            (sum, { service, kind, count }) => sum + (service === name && kind === "failed" ? count : 0),
            0,
        );
    const names = services.map(({ name }) => name);
    if (names.length > maxLinks) {
        const onValue = (name: string) => navigate(to([page, name]));
        return (
            <div class="row">
                <Select aria-label={t.overview.service} value={chosen} choices={names} onValue={onValue} />
            </div>
        );
    }
    const unfinished = (name: string) =>
        counts.reduce((sum, row) => sum + (row.service === name && row.status !== "completed" ? row.count : 0), 0);
    return (
        <nav class="chips" aria-label={t.overview.services}>
            {names.map((name) => (
                <Link key={name} class="chip" to={[page, name]} aria-current={name === chosen ? "page" : undefined}>
                    <span class="truncate">{name}</span>
                    {unfinished(name) > 0 && (
                        <span class="count" title={t.byKey.unfinished}>
                            {formatCount(unfinished(name))}
                        </span>
                    )}
                    {failed(name) > 0 && <Badge tone="red">{t.incidents.failed(failed(name))}</Badge>}
                </Link>
            ))}
        </nav>
    );
}

function Runs({ service, handler, keys }: { service: string; handler: string; keys: KeyFilter }) {
    const t = messages.value;
    const filter = runFilters.find((name) => name === query.value.get("status")) ?? "all";
    const period = periodOf(query.value);
    const runs = usePreviewed(
        `by-key:${JSON.stringify([service, keys, filter, period])}`,
        (signal) => findCandidates(service, undefined, signal),
        (among, signal) => findRuns(service, handler, keys, filter, period, among, signal),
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
                        count: runs.covered === null ? runs.data?.totals?.[value] : undefined,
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
                columns={invocationColumns({ duration: "all" }).slice(1)}
                linkTo={({ id }) => ({ to: ["invocations", id] })}
            />
        </>
    );
}

function Objects({ service, keys }: { service: string; keys: KeyFilter }) {
    const t = messages.value;
    const objects = usePreviewed(
        `by-key:${JSON.stringify([service, keys])}`,
        (signal) => findCandidates(service, undefined, signal),
        (among, signal) => findObjects(service, keys, among, signal),
    );
    const column = (title: string, cell: Column<KeyedObject>["cell"], narrow?: string): Column<KeyedObject> => ({
        title,
        width: "88px",
        narrow,
        align: "end",
        cell,
    });
    const holder: Column<KeyedObject> = {
        title: t.state.heldBy,
        width: "minmax(200px, 2fr)",
        narrow: "minmax(0, 1.5fr)",
        cell: (row) => (row.holder ? <Holder invocation={row.holder} /> : <span class="muted">–</span>),
    };
    const columns = [
        holder,
        column(t.byKey.unfinished, (row) => formatCount(row.unfinished ?? 0)),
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

function Holder({ invocation }: { invocation: Summary }) {
    return (
        <span class="row">
            <Link class="link truncate" to={["invocations", invocation.id]}>
                {invocation.target.slice(invocation.target.lastIndexOf("/") + 1)}
            </Link>
            <StatusBadge invocation={invocation} />
        </span>
    );
}

interface ListProps<Row> {
    label: string;
    found: Previewed<{ rows: Row[]; isCut: boolean }>;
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
                <strong>{markSpaces(key)}</strong>
            </>
        ),
    };
    return (
        <Loaded resource={found} placeholder={<div class="card loading-block" aria-busy="true" />}>
            {({ rows, isCut }) => (
                <div class="stack">
                    <Coverage of={found} />
                    {isCut && <Note>{t.byKey.cut}</Note>}
                    <section class="card">
                        {rows.length === 0 ? (
                            found.covered === null && (
                                <Empty
                                    icon="search"
                                    isFiltered
                                    title={query.value.size > 0 ? t.byKey.none : t.invocations.empty.all}
                                />
                            )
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
