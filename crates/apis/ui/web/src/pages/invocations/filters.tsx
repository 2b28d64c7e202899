/** The filters and the order of the list of invocations. They are part of the address. */
import { useEffect, useState } from "preact/hooks";
import { Button } from "../../components/basics";
import { useDeploymentNames } from "../../components/deployment-name";
import { Checkbox, Input, Select } from "../../components/fields";
import { handlerChoices } from "../../components/handler-select";
import { PeriodFilter, describePeriod } from "../../components/period-filter";
import { type Sort, sorts } from "../../data/arranged";
import { useIncidents } from "../../data/incidents";
import type { Filter, Selection } from "../../data/invocation-list";
import { useServices } from "../../data/services";
import { messages } from "../../i18n";
import { formatTime, parseTime } from "../../lib/format";
import { isBounded, periodOf } from "../../lib/period";
import { setQuery } from "../../lib/router";
import { shorten } from "../../lib/text";

export const filters: Filter[] = [
    "all",
    "active",
    "attention",
    "failing",
    "paused",
    "scheduled",
    "succeeded",
    "failed",
];

export function selectionOf(parameters: URLSearchParams): Selection {
    const filter = parameters.get("status") as Filter;
    return {
        filter: filters.includes(filter) ? filter : "all",
        name: parameters.get("q") ?? "",
        deployment: parameters.get("deployment") ?? "",
        incident: parameters.get("incident") ?? "",
        service: parameters.get("service") ?? "",
        handler: parameters.get("handler") ?? "",
        key: parameters.get("key") ?? "",
        scope: parameters.get("scope") ?? "",
        caller: parameters.get("caller") ?? "",
        hidesNested: parameters.get("nested") === "hide",
        endedSince: parseTime(parameters.get("ended")) || 0,
        ...periodOf(parameters),
    };
}

export const sortOf = (parameters: URLSearchParams): Sort =>
    sorts.find((sort) => sort === parameters.get("sort")) ?? "newest";

/** Whether a selection has conditions besides the status. */
export const isNarrowed = ({ filter: _, ...others }: Selection) => Object.values(others).some(Boolean);

/** All filters but that of the status. */
export function Filters({ selection, sort }: { selection: Selection; sort: Sort }) {
    const t = messages.value;
    return (
        <div class="row wrap conditions">
            <ServiceFilter selection={selection} />
            <CallerFilter caller={selection.caller} />
            <NameFilter name={selection.name} />
            <PeriodFilter />
            {selection.deployment && <DeploymentFilter id={selection.deployment} />}
            {selection.incident && <IncidentFilter id={selection.incident} />}
            {selection.scope && <RemovableFilter name={`${t.limits.scope}: ${selection.scope}`} parameter="scope" />}
            {selection.endedSince > 0 && (
                <RemovableFilter name={t.everyday.endedSince(formatTime(selection.endedSince))} parameter="ended" />
            )}
            <Checkbox
                label={t.everyday.hideNested}
                checked={selection.hidesNested}
                onChange={(hides) => setQuery({ nested: hides ? "hide" : null, caller: null })}
            />
            <select
                class="field push"
                aria-label={t.everyday.order}
                value={sort}
                onChange={({ currentTarget: { value } }) => setQuery({ sort: value === "newest" ? null : value })}
            >
                {sorts.map((name) => (
                    <option key={name} value={name}>
                        {t.everyday.sorts[name]}
                    </option>
                ))}
            </select>
        </div>
    );
}

/** Each condition that a bulk action can have, in words. */
export function useFilterNames(selection: Selection): string[] {
    const t = messages.value;
    const { filter, service, handler, key, scope, name, deployment, incident } = selection;
    const address = useDeploymentNames()(deployment);
    const conditions = [
        [t.invocations.status, t.invocations.filters[filter]],
        [t.invocations.service, service],
        [t.figures.handler, handler],
        [t.invocations.key, key],
        [t.limits.scope, scope],
        [t.invocations.name, name],
        [t.invocation.deployment, address],
        [t.invocations.incident, incident],
        [t.invocations.created, isBounded(selection) ? describePeriod(selection) : ""],
    ];
    return conditions.flatMap(([label, value]) => (value ? `${label}: ${shorten(value)}` : []));
}

function CallerFilter({ caller }: { caller: string }) {
    const t = messages.value.invocations;
    const names = handlerChoices(useServices().data ?? []).map(({ name }) => name);
    // A release can have dropped the handler.
    if (caller && !names.includes(caller)) names.push(caller);
    const choose = (name: string) => setQuery({ caller: name, nested: null });
    return (
        <Select
            aria-label={t.caller}
            value={caller}
            any={t.anyCaller}
            choices={names}
            nameOf={t.calledBy}
            onValue={choose}
        />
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

function ServiceFilter({ selection }: { selection: Selection }) {
    const { service, key } = selection;
    const t = messages.value.invocations;
    const { data: services = [] } = useServices();
    const [typed, setTyped] = useState(key);
    useEffect(() => setTyped(key), [key]);
    const names = services.map((service) => service.name);
    if (service && !names.includes(service)) names.push(service);
    // A filter that applies is always visible.
    const hasKeys = key !== "" || (service !== "" && services.find(({ name }) => name === service)?.ty !== "Service");
    return (
        <>
            <Select
                aria-label={t.service}
                value={service}
                any={t.allServices}
                choices={names}
                onValue={(service) => setQuery({ service, handler: null, key: null })}
            />
            <HandlerFilter selection={selection} />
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
        </>
    );
}

/** It offers the handlers of all services, unless only a service is chosen. */
function HandlerFilter({ selection: { service, handler } }: { selection: Selection }) {
    const t = messages.value.figures;
    const all = handlerChoices(useServices().data ?? []);
    const offered = all.filter((choice) => handler || !service || choice.service.name === service);
    const names = offered.map(({ name }) => name);
    const chosen = handler && `${service || "*"}/${handler}`;
    // A release can have dropped the handler.
    if (chosen && !names.includes(chosen)) names.push(chosen);
    const choose = (name: string) => {
        const choice = all.find((choice) => choice.name === name);
        if (!choice) return setQuery({ handler: null });
        const keepsKey = choice.service.ty !== "Service" && (!service || service === choice.service.name);
        setQuery({ service: choice.service.name, handler: choice.handler.name, ...(!keepsKey && { key: null }) });
    };
    return <Select aria-label={t.handler} value={chosen} any={t.allHandlers} choices={names} onValue={choose} />;
}
