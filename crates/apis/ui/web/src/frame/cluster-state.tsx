/** The state of the cluster as a word with a colour. Links to the page that explains it. */
import { Badge, type Tone } from "../components/basics";
import { type ClusterStats, useCluster } from "../data/cluster";
import { messages } from "../i18n";
import { isDenied } from "../lib/api";
import type { Freshness } from "../lib/resource";
import { Link } from "../lib/router";

export type Health = "well" | "degraded" | "critical" | "unknown";

export const healthTones: Record<Health, Tone> = { well: "green", degraded: "amber", critical: "red", unknown: "grey" };

/** A status that is not current says nothing about the health. */
export function healthOf(stats: ClusterStats | undefined, freshness: Freshness): Health {
    if (!stats || freshness !== "current") return "unknown";
    return stats.status === "healthy" ? "well" : stats.status;
}

export function ClusterState() {
    const { data, error, freshness } = useCluster();
    if (isDenied(error)) return null;
    const health = healthOf(data, freshness);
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
