/** How many invocations of a service are in which state, as links to them. */
import type { Filter } from "../data/invocation-list";
import type { Count, Status } from "../data/invocations";
import { type PausesOf, usePauses } from "../data/pauses";
import { messages } from "../i18n";
import { formatCount, formatNumber } from "../lib/format";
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
    { filter: "all", statuses: ["completed"], title: () => messages.value.overview.completedCount },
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

/** Columns of a table of services. Without counts they show dashes. */
export function countColumns(counts: Count[] | null, pausesOf: PausesOf): Column<{ name: string }>[] {
    return groups.map((group) => ({
        title: group.title(),
        width: "88px",
        narrow: group.filter === "all" || group.filter === "scheduled" ? undefined : "56px",
        align: "end",
        cell: ({ name }) => <CountLink group={group} service={name} counts={counts} pausesOf={pausesOf} />,
    }));
}

/** The unfinished ones of one service, as entries of a `dl.facts`. */
export function CountFacts({ service, counts }: { service: string; counts: Count[] | null }) {
    const pausesOf = usePauses(service);
    return (
        <>
            {groups
                .filter(({ filter }) => filter !== "all")
                .map((group) => (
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
