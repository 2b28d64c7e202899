/** The cluster live: load, nodes, partitions with their replicas, and what happened. */
import { Age } from "../../components/age";
import { Badge, Command, Note, Prose } from "../../components/basics";
import { Loaded } from "../../components/loaded";
import type { ClusterStats, Member, Problem } from "../../data/cluster";
import { describeProblem } from "../../data/problems";
import { type LiveCluster, useLiveCluster } from "../../data/rates";
import { healthOf, healthTones } from "../../frame/cluster-state";
import { messages } from "../../i18n";
import { formatBytes } from "../../lib/format";
import type { Resource } from "../../lib/resource";
import { History } from "./history";
import { Nodes } from "./nodes";
import { Partitions } from "./partitions";
import { Rates } from "./rates";
import { Tabs } from "./tabs";
import "./cluster.css";

export function ClusterPage() {
    const cluster = useLiveCluster();
    return (
        <>
            <header class="page-header">
                <div>
                    <h1>{cluster.data?.stats.cluster_name ?? messages.value.frame.pages.cluster}</h1>
                    {cluster.data && <Summary stats={cluster.data.stats} cluster={cluster} />}
                </div>
                <Tabs />
            </header>
            <Loaded resource={cluster} placeholder={<div class="card loading-block" aria-busy="true" />}>
                {(data) => <Content live={data} onChange={cluster.reload} />}
            </Loaded>
        </>
    );
}

function Summary({ stats, cluster }: { stats: ClusterStats; cluster: Resource<LiveCluster> }) {
    const t = messages.value;
    const health = healthOf(stats, cluster.freshness);
    if (health === "unknown") {
        return (
            <div class="row wrap status-line">
                <Badge>{t.cluster.states.unknown}</Badge>
                <Age of={cluster} />
            </div>
        );
    }
    const nodes = t.overview.of(stats.nodes_alive, stats.nodes_total);
    const partitions = t.overview.of(stats.partitions_active, stats.partitions_total);
    return (
        <div class="row wrap status-line">
            <Badge tone={healthTones[health]}>{t.cluster.states[health]}</Badge>
            <span>{t.operate.summary(nodes, partitions)}</span>
            <Versions members={stats.members} />
            {stats.tolerance && health !== "critical" && (
                <span>{t.operate.tolerance(stats.tolerance.nodes, stats.tolerance.zones)}</span>
            )}
        </div>
    );
}

/** The version that the nodes run. If they differ, as during an upgrade, each with its nodes. */
function Versions({ members }: { members: Member[] }) {
    const versions = [...new Set(members.flatMap(({ version }) => version ?? []))];
    const withNodes = (version: string) => {
        const names = members.filter((member) => member.version === version).map(({ name }) => name);
        return `${version} (${names.join(", ")})`;
    };
    if (versions.length === 0) return null;
    const shown = versions.length === 1 ? versions : versions.map(withNodes);
    return <span>{messages.value.everyday.version(shown.join(", "))}</span>;
}

function Content({ live, onChange }: { live: LiveCluster; onChange: () => void }) {
    const { stats } = live;
    return (
        <div class="stack">
            {stats.problems.map((problem) => (
                <ProblemNote key={problem.code + problem.subjects.join()} problem={problem} members={stats.members} />
            ))}
            {stats.status !== "critical" && <Balancing moves={stats.moves} />}
            {stats.members.length === 1 && <OneNode stats={stats} />}
            <Rates samples={live.samples} />
            <Nodes live={live} onChange={onChange} />
            <div class="partitions-and-history">
                <Partitions stats={stats} onChange={onChange} />
                <History members={stats.members} />
            </div>
        </div>
    );
}

const tones = { critical: "red", warning: "amber", notice: "grey" } as const;

function ProblemNote({ problem, members }: { problem: Problem; members: Member[] }) {
    const { title, advice } = describeProblem(problem, members);
    return (
        <Note tone={tones[problem.severity]}>
            <strong>{title}</strong>
            <div class="muted">
                <Prose text={advice} />
            </div>
        </Note>
    );
}

/** The progress of growing and shrinking. In a critical cluster, the moves that wait cannot begin. */
function Balancing({ moves }: { moves: ClusterStats["moves"] }) {
    const t = messages.value.operate;
    if (!moves) return null;
    const { replicas_copying: copying, replicas_waiting: waiting, leaders_waiting: leaders } = moves;
    if (copying + waiting + leaders === 0) return null;
    return (
        <Note>
            <strong>{t.balancing}</strong>
            <div class="muted">
                {copying > 0 && t.copying(copying, formatBytes(moves.copied_bytes))}{" "}
                {waiting + leaders > 0 && t.leftToMove(waiting, leaders)}
            </div>
        </Note>
    );
}

/** What replication would give. */
function OneNode({ stats }: { stats: ClusterStats }) {
    const t = messages.value.operate;
    const address = stats.members[0]?.address ?? "";
    return (
        <section class="card one-node">
            <h2>{t.oneNode}</h2>
            <p class="muted">{t.oneNodeText}</p>
            <Command
                text={`ABIDE_CLUSTER_NAME=${stats.cluster_name} ABIDE_METADATA_CLIENT__ADDRESSES='["${address}"]' abide-server`}
            />
        </section>
    );
}
