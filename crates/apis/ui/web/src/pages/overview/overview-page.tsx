/** Whether all is well, what needs attention, and what runs. */
import { Empty, Note, Prose } from "../../components/basics";
import { ChangeProgress } from "../../components/bulk-change";
import { Icon } from "../../components/icon";
import { Loaded } from "../../components/loaded";
import { RootCause } from "../../components/reason";
import { FirstService } from "../../components/register";
import { PartialResults, useCountColumns } from "../../components/service-counts";
import { invocationColumns } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { type ClusterStats, useCluster } from "../../data/cluster";
import { type Count, type Summary, type SummaryQuery, getSummary, newestFirst } from "../../data/invocations";
import { type Overall, useOverall } from "../../data/figures";
import { describeProblem } from "../../data/problems";
import { type Service, useServices } from "../../data/services";
import { isLimited } from "../../data/session";
import { healthOf, healthTones } from "../../frame/cluster-state";
import { messages } from "../../i18n";
import { hasCode, isDenied } from "../../lib/api";
import { formatTime, parseTime } from "../../lib/format";
import { useResource } from "../../lib/resource";
import { Link, type Query } from "../../lib/router";
import { IncidentsCard } from "./incidents";
import { ResultsCard } from "./results";
import "./overview.css";

export function OverviewPage() {
    const services = useServices();
    const isEmpty = services.data?.length === 0 && !isLimited();
    return (
        <>
            <h1 class="hidden-visually">{messages.value.frame.pages.overview}</h1>
            <Health />
            {isEmpty ? (
                <FirstService />
            ) : (
                <>
                    <ChangeProgress />
                    <IncidentsCard />
                    <ResultsCard />
                    <Activity services={services.data} />
                </>
            )}
        </>
    );
}

/** One sentence: all is well, or the worst problem with its advice. */
function Health() {
    const { data, error, at, freshness } = useCluster();
    const t = messages.value.overview;
    if (!data && error && hasCode(error, "not-provisioned", "unavailable")) {
        const title = hasCode(error, "not-provisioned") ? t.notProvisioned : t.noStatus;
        return <Sentence health="critical" title={title} text={error.message} />;
    }
    if (isDenied(error)) {
        return (
            <Note>
                <strong>{t.hidden}</strong> {t.hiddenText(error.message)}
            </Note>
        );
    }
    if (!data) return <Sentence health="unknown" title={messages.value.common.loading} text={"\u00a0"} />;
    const health = healthOf(data, freshness);
    if (health === "unknown")
        return <Sentence health={health} title={t.noStatus} text={t.lastStatus(formatTime(at))} />;
    const [worst, ...others] = data.problems;
    if (worst && worst.severity !== "notice") {
        const { title, advice } = describeProblem(worst, data.members);
        return <Sentence health={health} title={title} text={advice} more={others.length} />;
    }
    const counts = countsOf(data);
    const text = t.wellText(counts.nodes, counts.partitions);
    // The other notices disappear without an action of the operator.
    const trusted = data.problems.find((problem) => problem.code === "container-host-trusted");
    const warning = trusted && describeProblem(trusted, data.members).title;
    return <Sentence health="well" title={t.well} text={warning ? `${text} ${warning}` : text} />;
}

function countsOf(stats: ClusterStats) {
    const t = messages.value.overview;
    return {
        nodes: t.of(stats.nodes_alive, stats.nodes_total),
        partitions: t.of(stats.partitions_active, stats.partitions_total),
    };
}

function Sentence({
    health,
    title,
    text,
    more = 0,
}: {
    health: ReturnType<typeof healthOf>;
    title: string;
    text: string;
    more?: number;
}) {
    return (
        <Link to={["cluster"]} class={`card health ${healthTones[health]}`}>
            <Icon name={health === "well" ? "check" : health === "unknown" ? "clock" : "warning"} />
            <div>
                <h2>{title}</h2>
                <p class="muted">
                    <Prose text={text} />
                    {more > 0 && ` · ${messages.value.overview.problems(more)}`}
                </p>
            </div>
            <Icon name="right" />
        </Link>
    );
}

interface ActivityData {
    counts: Count[];
    latest: Summary[];
    /** What waits for something else since long ago, the oldest first. */
    waiting: Summary[];
    complete: boolean;
}

const shownRows = 8;
const shownWaiting = 4;
/** Shorter waits are part of the normal course. */
const minWait = 60_000;

type Listed = "suspended" | "pending";

async function loadActivity(signal: AbortSignal): Promise<ActivityData> {
    const all = await getSummary({ limit: shownRows }, signal);
    // Each summary asks all partitions, so the server is not asked for lists that are known to be empty.
    const list = async (status: Listed, query: SummaryQuery) => {
        const exist = all.counts.some((row) => row.status === status && row.count > 0);
        return exist ? (await getSummary({ status, ...query }, signal)).latest : [];
    };
    const [suspended, pending] = await Promise.all([
        list("suspended", { limit: shownWaiting, order: "oldest" }),
        list("pending", { limit: shownWaiting, order: "oldest" }),
    ]);
    const since = Date.now() - minWait;
    const waiting = [...suspended, ...pending].filter((row) => (parseTime(row.created_at) ?? since) < since);
    return {
        counts: all.counts,
        latest: all.latest,
        waiting: waiting.sort((a, b) => newestFirst(b, a)).slice(0, shownWaiting),
        complete: all.complete,
    };
}

function Activity({ services }: { services: Service[] | undefined }) {
    const activity = useResource("activity", loadActivity, { every: 5000 });
    const t = messages.value.overview;
    const cause = { title: t.reason, cell: ({ id }: Summary) => <RootCause id={id} /> };
    const linkTo = (row: Summary) => ({ to: ["invocations", row.id] });
    const table = (label: string, rows: Summary[] | undefined, columns = invocationColumns()) => (
        <Table label={label} columns={columns} rows={rows} keyOf={(row) => row.id} linkTo={linkTo} />
    );
    return (
        <Loaded resource={activity} placeholder={<section class="card">{table(t.recent, undefined)}</section>}>
            {({ counts, latest, waiting, complete }) => (
                <div class="stack">
                    {waiting.length > 0 && (
                        <section class="card">
                            <header>
                                <h2>{t.waiting}</h2>
                                <ViewAll query={{ status: "active", sort: "waiting" }} />
                            </header>
                            {table(t.waiting, waiting, invocationColumns({ detail: cause }))}
                        </section>
                    )}
                    {services?.length !== 0 && (
                        <section class="card">
                            <header>
                                <h2>{t.services}</h2>
                                {services && services.length > shownServices && (
                                    <span class="muted">
                                        {messages.value.everyday.notable(shownServices, services.length)}
                                    </span>
                                )}
                                {!complete && <span class="muted">{t.counting}</span>}
                                <ViewAll page="services" />
                            </header>
                            <ServiceTable services={services} counts={counts} />
                            <PartialResults />
                        </section>
                    )}
                    <section class="card">
                        <header>
                            <h2>{t.recent}</h2>
                            <ViewAll />
                        </header>
                        {latest.length > 0 ? (
                            table(t.recent, latest)
                        ) : (
                            <Empty
                                icon="invocations"
                                title={messages.value.invocations.empty.all}
                                text={messages.value.invocations.emptyText}
                            />
                        )}
                    </section>
                </div>
            )}
        </Loaded>
    );
}

function ViewAll({ page = "invocations", query }: { page?: string; query?: Query }) {
    return (
        <Link class="link push" to={[page]} query={query}>
            {messages.value.overview.viewAll}
        </Link>
    );
}

const shownServices = 12;

/** All services if they are few. Otherwise those with the most failures, and then the busiest, in the same order. */
function mostNotable(services: Service[], counts: Count[] | null, day: Overall | null | undefined): Service[] {
    if (services.length <= shownServices) return services;
    const failures = new Map<string, number>();
    const calls = new Map<string, number>();
    const add = (sums: Map<string, number>, service: string, count: number) =>
        sums.set(service, (sums.get(service) ?? 0) + count);
    for (const { service, status, count } of counts ?? []) {
        if (status === "backing-off" || status === "paused") add(failures, service, count);
        if (status !== "completed") add(calls, service, count);
    }
    for (const { service, failed, succeeded } of day?.services ?? []) {
        add(failures, service, failed);
        add(calls, service, succeeded);
    }
    const compare = (sums: Map<string, number>, a: Service, b: Service) =>
        (sums.get(b.name) ?? 0) - (sums.get(a.name) ?? 0);
    const ranked = services.toSorted((a, b) => compare(failures, a, b) || compare(calls, a, b));
    const chosen = new Set(ranked.slice(0, shownServices));
    return services.filter((service) => chosen.has(service));
}

function ServiceTable({ services, counts }: { services: Service[] | undefined; counts: Count[] | null }) {
    const t = messages.value.overview;
    const { data: day } = useOverall("1d");
    const columns: Column<Service>[] = [
        {
            title: t.service,
            width: "minmax(0, 1fr)",
            narrow: "minmax(0, 1fr)",
            cell: (service) => <strong>{service.name}</strong>,
        },
        ...useCountColumns(counts),
    ];
    return (
        <Table
            label={t.services}
            columns={columns}
            rows={services && mostNotable(services, counts, day)}
            keyOf={(row) => row.name}
            linkTo={(row) => ({ to: ["services", row.name] })}
        />
    );
}
