/** Copies of a partition's log, and changes of which nodes hold and lead partitions. */
import type * as api from "../../../api";
import { getJson, nullOn, route, rows, send, sql } from "../lib/api";

export interface LogCopy {
    plain_node_id: string;
    trimmed_lsn?: number | null;
    committed_lsn?: number | null;
    tail_lsn?: number | null;
    /** Why the node did not respond. */
    unreachable?: string | null;
}

/** The part of a log that one leader wrote. */
export interface LogSegment {
    epoch: number;
    base_lsn: number;
    /** Null for the segment that grows. */
    end_lsn?: number | null;
    replica_set: string[];
    write_quorum: number;
}

export interface Log {
    copies: LogCopy[];
    segments: LogSegment[];
}

export async function loadLog(partition: number, signal: AbortSignal): Promise<Log> {
    const [copies, segments] = await Promise.all([
        rows<LogCopy>(
            sql`select plain_node_id, trimmed_lsn, committed_lsn, tail_lsn, unreachable from log_replicas
 where log_id = ${partition}`,
            { signal },
        ),
        rows<LogSegment>(
            sql`select epoch, base_lsn, end_lsn, replica_set, write_quorum from log_segments where log_id = ${partition}
 order by epoch desc limit 5`,
            { signal },
        ),
    ]);
    return { copies, segments };
}

export type NodeChange = "drain" | "activate";

/**
 * Changes a node if it has no warnings beyond the `confirmed` effects. Without those, only returns the effects. Each is
 * one sentence of the server.
 */
export async function changeNode(node: string, change: NodeChange, confirmed?: string[]): Promise<string[]> {
    const query = confirmed ? `confirmed=${encodeURIComponent(confirmed.join("\n"))}` : "dry_run=true";
    const url = `${route("api", "v1", "cluster", "nodes", node, change)}?${query}`;
    return (await getJson<api.NodeChangeEffects>(url, { method: "POST" })).effects;
}

/** The node that leads a partition whenever it can, or null. */
export async function getPinned(partition: number, signal: AbortSignal): Promise<string | null> {
    const pin = await getJson<api.PreferredLeader>(pinRoute(partition), { signal }).catch(nullOn("not-found"));
    return pin?.node ?? null;
}

const pinRoute = (partition: number) => route("api", "v1", "cluster", "partitions", partition, "pin");

/** Makes a node lead a partition whenever it can. Null ends this. */
export async function pinLeader(partition: number, to: string | null) {
    await send(pinRoute(partition), to === null ? { method: "DELETE" } : { method: "PUT", body: { to } });
}

export async function moveLeader(partition: number, to: string) {
    await send(route("api", "v1", "cluster", "partitions", partition, "move"), { method: "POST", body: { to } });
}
