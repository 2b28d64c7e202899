/** The cluster as its nodes report it. */
import { effect } from "@preact/signals";
import type * as api from "../../../api";
import { getJson, route } from "../lib/api";
import { knownNodes } from "../lib/preferences";
import { useResource } from "../lib/resource";

export type ClusterStats = api.ClusterStats;
export type Member = api.ClusterMember;
export type Load = api.ClusterLoad;
export type Partition = api.ClusterPartition;
export type Replica = api.ClusterReplica;
export type Problem = api.ClusterProblem;

/** Whether the node fails to respond, according to the one that was asked. */
export const isSilent = (member: Member) => member.status === "dead" || member.unreachable_reason !== null;

/** Collecting the status takes up to 2 s while a node does not respond. */
export function useCluster() {
    const load = (signal: AbortSignal) => loadCluster(signal);
    return useResource("cluster", load, { every: 5000 });
}

/** The release of the node that answers. Empty until it is known. Every token may read it. */
export function useRelease(): string {
    const load = (signal: AbortSignal) => getJson<api.VersionInformation>(route("version"), { signal });
    return useResource("release", load).data?.release ?? "";
}

export async function loadCluster(signal: AbortSignal, { withLoad = false } = {}): Promise<ClusterStats> {
    const url = route("api", "v1", "cluster", "stats") + (withLoad ? "?load=true" : "");
    const stats = await getJson<ClusterStats>(url, { signal });
    stats.members.sort(byName);
    remember(stats);
    return stats;
}

/** `node2` comes before `node10`. */
export const byName = (a: { name: string }, b: { name: string }) =>
    a.name.localeCompare(b.name, undefined, { numeric: true });

let thisNode = "";
effect(() => {
    thisNode ||= knownNodes.value.find((node) => sameHost(node.address))?.name ?? "";
});

/** The name of the node that served this document, as far as known. */
export const nameOfThisNode = () => thisNode;

function remember(stats: ClusterStats) {
    thisNode = stats.members.find((member) => member.node === stats.answered_by)?.name ?? stats.answered_by;
    const nodes = stats.members.flatMap(({ name, admin_address: address }) => (address ? [{ name, address }] : []));
    if (JSON.stringify(nodes) !== JSON.stringify(knownNodes.value)) knownNodes.value = nodes;
}

function sameHost(address: string): boolean {
    return URL.canParse(address) && new URL(address).host === location.host;
}
