/** The state of the cluster as a word with a colour. Links to the page that explains it. */
import { Badge, type Tone } from "../components/basics";
import { type ClusterStats, useCluster } from "../data/cluster";
import { messages } from "../i18n";
import { isDenied } from "../lib/api";
import { silentSince } from "../lib/connection";
import { Link } from "../lib/router";

export type Health = "well" | "degraded" | "critical" | "unknown";

export const healthTones: Record<Health, Tone> = { well: "green", degraded: "amber", critical: "red", unknown: "grey" };

export function healthOf(stats: ClusterStats | undefined): Health {
    if (!stats) return "unknown";
    return stats.status === "healthy" ? "well" : stats.status;
}

export function ClusterState() {
    const { data, error } = useCluster();
    if (isDenied(error)) return null;
    const health = silentSince.value === null ? healthOf(data) : "unknown";
    const t = messages.value.cluster;
    const word = t.states[health];
    return (
        <Link to={["cluster"]} class="cluster-state" aria-label={t.label(word)} title={t.label(word)}>
            <Badge tone={healthTones[health]}>
                <span class="cluster-word">{word}</span>
            </Badge>
        </Link>
    );
}
