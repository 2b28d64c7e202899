/**
 * What happened in the cluster: leader changes, failed nodes and problems.
 *
 * Start at [`useHistory`]. A failed node and the leaders that it lost become one [`Happening`].
 */
import type * as api from "../../../api";
import { getJson, route, rows, sql } from "../lib/api";
import { parseTime } from "../lib/format";
import { useResource } from "../lib/resource";
import type { Span } from "../lib/time-scale";

export type ClusterEvent = api.ClusterEvent;

const maxEvents = 1000;
let known: ClusterEvent[] = [];
let next = "0";

/** All events since the server started. */
async function loadEvents(signal: AbortSignal): Promise<ClusterEvent[]> {
    const url = `${route("api", "v1", "cluster", "events")}?after=${encodeURIComponent(next)}`;
    const found = await getJson<api.ClusterEvents>(url, { signal });
    if (found.events.length > 0) known = [...known, ...found.events].slice(-maxEvents);
    next = found.next;
    return known;
}

export function useHistory({ every = 3000 } = {}) {
    return useResource("history", loadEvents, { every });
}

export interface Happening {
    at: number;
    kind: ClusterEvent["kind"];
    node: string | null;
    from: string | null;
    /** Partitions that got another leader. */
    partitions: number[];
    /** Milliseconds from the failure to the last new leader. */
    recovery: number | null;
    problem: { code: string; subjects: string[]; values: Record<string, string>; message: string };
}

/** Changes of leaders this close to each other have one cause. */
const together = 5000;
/** A partition whose leader fails has another one within this time, or the failure was not the cause. */
const maxRecovery = 60_000;

interface Failure {
    node: string | null;
    at: number;
}

/** The failure because of which a partition changed its leader. */
function causeOf<F extends Failure>(move: ClusterEvent, failures: F[], events: readonly ClusterEvent[]): F | undefined {
    const at = parseTime(move.at) ?? 0;
    const before = events.slice(0, events.indexOf(move));
    const last = before.findLast(({ kind, partition }) => kind === "leader-changed" && partition === move.partition);
    const elected = parseTime(last?.at) ?? 0;
    return failures.findLast(
        (failure) =>
            move.from !== null &&
            failure.node === move.from &&
            // A leader that was elected after the failure had recovered from it.
            elected <= failure.at &&
            at - failure.at < maxRecovery &&
            // The node that was asked may notice a failure shortly after the new leader.
            failure.at - at < together,
    );
}

/** Summarizes the events, the newest first. */
export function toHappenings(events: readonly ClusterEvent[]): Happening[] {
    const toHappening = ({ kind, node, from, ...event }: ClusterEvent): Happening => ({
        at: parseTime(event.at) ?? 0,
        kind,
        node,
        from,
        partitions: event.partition === null ? [] : [event.partition],
        recovery: null,
        problem: {
            code: event.code ?? "",
            subjects: event.subjects ?? [],
            values: event.values ?? {},
            message: event.message,
        },
    });
    const isMove = (event: ClusterEvent) => event.kind === "leader-changed";
    const found = events.filter((event) => !isMove(event)).map(toHappening);
    const moves: Happening[] = [];
    const failures = found.filter((other) => other.kind === "node-failed");
    for (const event of events.filter(isMove)) {
        const move = toHappening(event);
        const failure = causeOf(event, failures, events);
        const same = moves.findLast(
            (other) => other.node === move.node && other.from === move.from && move.at - other.at < together,
        );
        if (failure) failure.recovery = Math.max(failure.recovery ?? 0, move.at - failure.at);
        const group = failure ?? same;
        if (group) group.partitions.push(...move.partitions);
        else moves.push(move);
    }
    return [...found, ...moves].sort((a, b) => b.at - a.at);
}

/** A change of the leader while an invocation ran. */
export interface Failover {
    /** When the former leader failed, or when the new one took over if it did not fail. */
    at: number;
    until: number;
    from: string | null;
    to: string;
    failed: boolean;
}

/** Changes of a partition's leader within a time. */
export function failoversIn(events: readonly ClusterEvent[], partition: number, { from, to }: Span): Failover[] {
    const failures = events
        .filter(({ kind }) => kind === "node-failed")
        .map(({ node, at }) => ({ node, at: parseTime(at) ?? 0 }));
    return events.flatMap((event): Failover[] => {
        if (event.kind !== "leader-changed" || event.partition !== partition || !event.node) return [];
        const failure = causeOf(event, failures, events);
        const until = parseTime(event.at) ?? 0;
        const at = Math.min(failure?.at ?? until, until);
        if (until < from || at > to) return [];
        return [{ at, until, from: event.from, to: event.node, failed: failure !== undefined }];
    });
}

/** The partition of an invocation. It never changes. */
export async function partitionOf(id: string, signal: AbortSignal): Promise<number | null> {
    const [row] = await rows<{ partition_id: number }>(
        sql`select p.partition_id from partitions p join sys_invocation_status i
 on i.partition_key >= p.start_key and i.partition_key <= p.end_key where i.id = ${id}`,
        { signal },
    );
    return row?.partition_id ?? null;
}
