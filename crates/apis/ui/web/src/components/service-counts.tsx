/** How many invocations of a service are in which state, as links to them. */
import { useOverall } from "../data/figures";
import { useIncidents } from "../data/incidents";
import type { Filter } from "../data/invocation-list";
import type { Count, Status } from "../data/invocations";
import { type PausesOf, usePauses } from "../data/pauses";
import { messages } from "../i18n";
import { formatCount, formatNumber } from "../lib/format";
import { isNarrow } from "../lib/preferences";
import { Link } from "../lib/router";
import type { Column } from "./table";

interface Group {
    filter: Filter;
    statuses: Status[];
    tone?: "amber";
    title: () => string;
}

const groups: Group[] = [
    {
        filter: "active",
        statuses: ["pending", "ready", "running", "backing-off", "suspended"],
        title: () => messages.value.overview.inFlight,
    },
    { filter: "failing", statuses: ["backing-off"], tone: "amber", title: () => messages.value.overview.failing },
    { filter: "paused", statuses: ["paused"], tone: "amber", title: () => messages.value.overview.pausedCount },
    { filter: "scheduled", statuses: ["scheduled"], title: () => messages.value.status.scheduled },
];

interface CountProps {
    group: Group;
    service: string;
    counts: Count[] | null;
    pausesOf: PausesOf;
}

function CountLink({ group, service, counts, pausesOf }: CountProps) {
    const matching = counts?.filter((row) => row.service === service && group.statuses.includes(row.status));
    const count = matching?.reduce((sum, row) => sum + row.count, 0);
    const [pause] = group.filter === "paused" ? pausesOf(service) : [];
    if (pause) {
        const t = messages.value;
        return (
            <Link
                class="count amber"
                to={["invocations"]}
                query={{ service, status: count ? "paused" : "active" }}
                title={t.limits.held.text}
            >
                {count ? `${formatCount(count)}+` : pause.waits_for_rule ? t.limits.held.count : t.status.held}
            </Link>
        );
    }
    if (!count) return <span class="muted">{count ?? "–"}</span>;
    return (
        <Link
            class={`count ${group.tone ?? ""}`}
            to={["invocations"]}
            query={{ service, status: group.filter }}
            title={formatNumber(count)}
        >
            {formatCount(count)}
        </Link>
    );
}

/** Columns of a table of services: what is unfinished, and the results of the last day. Unknown counts are dashes. */
export function useCountColumns(counts: Count[] | null): Column<{ name: string }>[] {
    const t = messages.value;
    const pausesOf = usePauses();
    const { data: day } = useOverall("1d");
    const incidents = useIncidents().data?.incidents ?? [];
    const unfinished = groups.map((group): Column<{ name: string }> => ({
        title: group.title(),
        width: "80px",
        narrow: group.filter === "scheduled" || group.filter === "active" ? undefined : "56px",
        align: "end",
        cell: ({ name }) => <CountLink group={group} service={name} counts={counts} pausesOf={pausesOf} />,
    }));
    const result = (service: string, status: "succeeded" | "failed") => {
        const count = day?.services.find((sums) => sums.service === service)?.[status];
        if (!count) return <span class="muted">{day?.complete ? 0 : "–"}</span>;
        // Failures that were repaired or dismissed need no attention.
        const isOpen = incidents.some((incident) => incident.service === service && incident.kind === status);
        const query = { service, status, ended: day?.from };
        return (
            <Link class={`count ${isOpen ? "red" : ""}`} to={["invocations"]} query={query} title={formatNumber(count)}>
                {formatCount(count)}
                {!day?.complete && "+"}
            </Link>
        );
    };
    const results = (["succeeded", "failed"] as const).map((status): Column<{ name: string }> => ({
        title: isNarrow.value ? t.status[status] : t.everyday.inDay(t.status[status]),
        width: status === "failed" ? "96px" : "120px",
        narrow: status === "failed" ? "48px" : undefined,
        align: "end",
        cell: ({ name }) => result(name, status),
    }));
    return [...unfinished, ...results];
}

/** Says so if the results in these columns lack something. */
export function PartialResults() {
    const t = messages.value.everyday;
    const { data: day } = useOverall("1d");
    if (!day || (day.complete && !day.retained_only)) return null;
    return <div class="calm wraps">{day.complete ? t.retainedOnly : t.resultsIncomplete}</div>;
}

/** The unfinished ones of one service, as entries of a `dl.facts`. */
export function CountFacts({ service, counts }: { service: string; counts: Count[] | null }) {
    const pausesOf = usePauses(service);
    return (
        <>
            {groups.map((group) => (
                <div key={group.filter}>
                    <dt>{group.title()}</dt>
                    <dd class="count-fact">
                        <CountLink group={group} service={service} counts={counts} pausesOf={pausesOf} />
                    </dd>
                </div>
            ))}
        </>
    );
}
