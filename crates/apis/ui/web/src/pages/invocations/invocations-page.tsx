/** All invocations, newest first, with filters that are part of the address. */
import { useEffect, useState } from "preact/hooks";
import { Button, Chips, Empty, Note } from "../../components/basics";
import { ChangeProgress } from "../../components/bulk-change";
import { useDeploymentNames } from "../../components/deployment-name";
import { Input, Select } from "../../components/fields";
import { Loaded } from "../../components/loaded";
import { PausedQueues } from "../../components/paused-queues";
import { PauseNotes } from "../../components/pauses";
import { PeriodFilter } from "../../components/period-filter";
import { invocationColumns } from "../../components/status";
import { Table } from "../../components/table";
import { useIncidents } from "../../data/incidents";
import {
    type Filter,
    type InvocationList,
    type Selection,
    isByResult,
    useFilterCounts,
    useInvocationList,
} from "../../data/invocation-list";
import type { BatchResult } from "../../data/invocations";
import { usePausedQueues } from "../../data/pauses";
import { useServices } from "../../data/services";
import { messages } from "../../i18n";
import { formatNumber } from "../../lib/format";
import { periodOf } from "../../lib/period";
import { Link, query, setQuery } from "../../lib/router";
import { AllMatching } from "./all-matching";
import { Refusals, SelectionBar } from "./selection-bar";
import { StartCard } from "./start-card";
import "./invocations.css";

const filters: Filter[] = ["all", "active", "attention", "failing", "paused", "scheduled", "succeeded", "failed"];

function selectionOf(parameters: URLSearchParams): Selection {
    const filter = parameters.get("status") as Filter;
    return {
        filter: filters.includes(filter) ? filter : "all",
        name: parameters.get("q")?.trim() ?? "",
        deployment: parameters.get("deployment") ?? "",
        incident: parameters.get("incident") ?? "",
        service: parameters.get("service") ?? "",
        key: parameters.get("key") ?? "",
        scope: parameters.get("scope") ?? "",
        ...periodOf(parameters),
    };
}

/** Whether a selection has conditions besides the status. */
const isNarrowed = ({ filter: _, ...others }: Selection) => Object.values(others).some(Boolean);

export function InvocationsPage() {
    const t = messages.value.invocations;
    const selection = selectionOf(query.value);
    const list = useInvocationList(selection);
    const start = query.value.get("start");
    const countListed = useFilterCounts(selection, list);
    const queues = usePausedQueues();
    // A queue is counted as a whole, so other filters cannot narrow it.
    const held = isNarrowed(selection) ? 0 : queues.reduce((sum, { count }) => sum + count, 0);
    const showsQueues = selection.filter === "attention" && held > 0;
    const countOf = (filter: Filter) =>
        filter === "attention" && held > 0 ? held + (countListed(filter) ?? 0) : countListed(filter);
    const { byKey } = messages.value;
    const type = useServices().data?.find(({ name }) => name === selection.service)?.ty;
    return (
        <>
            <header class="page-header">
                <div>
                    <h1>{t.title}</h1>
                    {type === "Workflow" && <div class="status-line muted">{byKey.withSignals}</div>}
                </div>
                <div class="row wrap">
                    <Button look="primary" icon="play" onClick={() => setQuery({ start: "1" })}>
                        {t.start}
                    </Button>
                    {type && type !== "Service" && (
                        <Link
                            class="button"
                            to={["services", selection.service, "keys"]}
                            query={{ scope: selection.scope }}
                        >
                            {type === "Workflow" ? byKey.runs : byKey.objects}
                        </Link>
                    )}
                    <AllMatching selection={selection} />
                </div>
            </header>
            {start !== null && <StartCard target={start} place={selection} />}
            <div class="filters">
                <Chips
                    label={t.filter}
                    value={selection.filter}
                    choices={filters.map((value) => ({ value, label: t.filters[value], count: countOf(value) }))}
                    onChange={(status) => setQuery({ status: status === "all" ? null : status })}
                />
                <div class="row wrap push">
                    <NameFilter name={selection.name} />
                    {selection.deployment && <DeploymentFilter id={selection.deployment} />}
                    {selection.incident && <IncidentFilter id={selection.incident} />}
                    {selection.scope && (
                        <RemovableFilter
                            name={`${messages.value.limits.scope}: ${selection.scope}`}
                            parameter="scope"
                        />
                    )}
                    <PeriodFilter />
                    <ServiceFilter selection={selection} />
                </div>
            </div>
            {(selection.service || selection.filter === "paused") && <PauseNotes service={selection.service} />}
            {showsQueues && (
                <section class="card">
                    <PausedQueues queues={queues} />
                </section>
            )}
            <ChangeProgress />
            <List selection={selection} list={list} explainsEmpty={!showsQueues} />
        </>
    );
}

function NameFilter({ name }: { name: string }) {
    const t = messages.value.invocations;
    const [typed, setTyped] = useState(name);
    useEffect(() => setTyped(name), [name]);
    return (
        <Input
            look="name"
            aria-label={t.name}
            placeholder={t.namePlaceholder}
            spellcheck={false}
            value={typed}
            onValue={setTyped}
            onChange={(event) => setQuery({ q: event.currentTarget.value.trim() })}
        />
    );
}

/** The page of a deployment sets this filter. A click removes it. */
function DeploymentFilter({ id }: { id: string }) {
    return <RemovableFilter name={useDeploymentNames()(id)} parameter="deployment" />;
}

/** The overview sets this filter. A click removes it. */
function IncidentFilter({ id }: { id: string }) {
    const incident = useIncidents().data?.incidents.find((incident) => incident.id === id);
    const name = incident ? `${incident.handler}: ${incident.cause ?? messages.value.incidents.pausedByHand}` : id;
    return <RemovableFilter name={name} parameter="incident" />;
}

function RemovableFilter({ name, parameter }: { name: string; parameter: string }) {
    return (
        <Button icon="close" title={name} onClick={() => setQuery({ [parameter]: null })}>
            <span class="truncate">{name}</span>
        </Button>
    );
}

function ServiceFilter({ selection: { service, key } }: { selection: Selection }) {
    const t = messages.value.invocations;
    const { data: services = [] } = useServices();
    const [typed, setTyped] = useState(key);
    useEffect(() => setTyped(key), [key]);
    const names = services.map((service) => service.name);
    if (service && !names.includes(service)) names.push(service);
    const hasKeys = service !== "" && services.find(({ name }) => name === service)?.ty !== "Service";
    return (
        <>
            {hasKeys && (
                <Input
                    look="key"
                    aria-label={t.key}
                    placeholder={t.keyPlaceholder}
                    value={typed}
                    onValue={setTyped}
                    onChange={(event) => setQuery({ key: event.currentTarget.value })}
                />
            )}
            <Select
                aria-label={t.service}
                value={service}
                any={t.allServices}
                choices={names}
                onValue={(service) => setQuery({ service, key: null })}
            />
        </>
    );
}

function List({
    selection,
    list,
    explainsEmpty,
}: {
    selection: Selection;
    list: InvocationList;
    explainsEmpty: boolean;
}) {
    const t = messages.value.invocations;
    const { resource, rows, hasMore, hasGaps, endsEarly, loadMore, loadAll, timedOut, keepLooking } = list;
    const [selected, setSelected] = useState<ReadonlySet<string>>(new Set());
    useEffect(() => setSelected(new Set()), [JSON.stringify(selection)]);
    const [refused, setRefused] = useState<BatchResult["failed"]>([]);
    const selectAll = async () => {
        const all = await loadAll();
        setSelected(new Set(all.map((row) => row.id)));
    };
    const table = (
        <section class="card">
            <SelectionBar
                selected={rows?.filter((row) => selected.has(row.id)) ?? []}
                onClear={() => setSelected(new Set())}
                onSelectAll={hasMore && selected.size === rows?.length ? selectAll : undefined}
                onChange={resource.reload}
                onRefusal={setRefused}
            />
            <Table
                key={JSON.stringify(selection)}
                label={t.title}
                columns={invocationColumns({ duration: selection.filter === "all" || isByResult(selection.filter) })}
                rows={rows}
                keyOf={(row) => row.id}
                linkTo={(row) => ({ to: ["invocations", row.id] })}
                onEnd={hasMore ? loadMore : undefined}
                selected={selected}
                onSelect={setSelected}
            />
        </section>
    );
    if (timedOut !== null) {
        return (
            <Note
                tone="amber"
                action={
                    <Button look="small" onClick={keepLooking}>
                        {t.keepLooking}
                    </Button>
                }
            >
                {t.timeout(timedOut)}
            </Note>
        );
    }
    return (
        <Loaded resource={resource} placeholder={table}>
            {({ isSample, isPartial, isLive, complete, total }) => (
                <div class="stack">
                    <Refusals failed={refused} onClose={() => setRefused([])} />
                    {!complete && <Note>{t.incomplete}</Note>}
                    {hasGaps && <Note>{t.gaps}</Note>}
                    {isSample && <Note>{t.sample(rows?.length ?? 0)}</Note>}
                    {(isPartial || (endsEarly && total === undefined)) && (
                        <Note>
                            {total === undefined ? t.partial(rows?.length ?? 0) : t.partialOf(rows?.length ?? 0, total)}
                        </Note>
                    )}
                    {rows?.length === 0
                        ? explainsEmpty &&
                          complete &&
                          !isPartial &&
                          !endsEarly && <NothingFound selection={selection} />
                        : table}
                    {isLive && rows && !hasMore && <Forgotten shown={rows.length} total={total} />}
                </div>
            )}
        </Loaded>
    );
}

/** Below the last row: the server lists only the newest invocations. */
function Forgotten({ shown, total = 0 }: { shown: number; total?: number }) {
    const t = messages.value.invocations;
    if (shown >= total) return null;
    return (
        <Note>
            {t.latestOf(formatNumber(shown), formatNumber(total))}{" "}
            <Link class="link" to={["sql"]}>
                {t.findOlder}
            </Link>
        </Note>
    );
}

function NothingFound({ selection }: { selection: Selection }) {
    const t = messages.value.invocations;
    const { filter } = selection;
    const isFiltered = isNarrowed(selection);
    return (
        <section class="card">
            <Empty
                icon="invocations"
                title={isFiltered ? t.emptyFiltered : t.empty[filter]}
                text={!isFiltered && filter === "all" ? t.emptyText : undefined}
            >
                {filter === "attention" && (
                    <Button onClick={() => setQuery({ status: "failed" })}>
                        {messages.value.incidents.view.failed}
                    </Button>
                )}
                {isFiltered || filter !== "all" ? (
                    <Button
                        onClick={() =>
                            setQuery({
                                status: null,
                                q: null,
                                deployment: null,
                                incident: null,
                                service: null,
                                key: null,
                                scope: null,
                                since: null,
                                until: null,
                            })
                        }
                    >
                        {t.clear}
                    </Button>
                ) : (
                    <Link class="button" to={["services"]}>
                        {messages.value.frame.pages.services}
                    </Link>
                )}
            </Empty>
        </section>
    );
}
