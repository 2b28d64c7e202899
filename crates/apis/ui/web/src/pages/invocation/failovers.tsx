/** Changes of the leader while an invocation ran: who failed, and how soon another node went on. */
import { Icon } from "../../components/icon";
import { useCluster } from "../../data/cluster";
import { type Failover, failoversIn, partitionOf, useHistory } from "../../data/history";
import { type Invocation, isFinal } from "../../data/invocations";
import { messages } from "../../i18n";
import { formatDuration, formatTime, parseTime } from "../../lib/format";
import { useResource } from "../../lib/resource";
import type { Span, TimeScale } from "../../lib/time-scale";

/** The leader changes of the invocation's partition. Asks for the partition only if any leader changed meanwhile. */
export function useFailovers(invocation: Invocation): (span: Span) => Failover[] {
    const events = useHistory({ every: isFinal(invocation) ? 0 : 3000 }).data ?? [];
    const start = parseTime(invocation.created_at) ?? 0;
    const end = parseTime(invocation.completed_at) ?? Number.POSITIVE_INFINITY;
    const isAffected = events.some(({ kind, at }) => {
        const time = parseTime(at) ?? 0;
        return kind === "leader-changed" && time >= start && time <= end;
    });
    const key = isAffected ? `partition:${invocation.id}` : null;
    const partition = useResource(key, (signal) => partitionOf(invocation.id, signal)).data;
    return (span) => (typeof partition === "number" ? failoversIn(events, partition, span) : []);
}

function useSentence() {
    const t = messages.value.operate;
    const members = useCluster().data?.members ?? [];
    const nameOf = (id: string) => members.find((member) => member.node === id)?.name ?? id;
    return ({ at, until, from, to, failed }: Failover): string => {
        if (!from || from === to) return t.restart(nameOf(to));
        if (!failed) return t.handover(nameOf(from), nameOf(to));
        return t.failover(nameOf(from), nameOf(to), formatDuration(Math.max(until - at, 1)));
    };
}

/** The failovers in words. */
export function FailoverList({ failovers }: { failovers: Failover[] }) {
    const sentence = useSentence();
    if (failovers.length === 0) return null;
    return (
        <ul class="failovers">
            {failovers.map((failover) => (
                <li key={failover.until} class={failover.failed ? "failed" : undefined}>
                    <Icon name={failover.failed ? "warning" : "restart"} size={14} />
                    <span>{sentence(failover)}</span>
                    <time class="muted" dateTime={new Date(failover.at).toISOString()}>
                        {formatTime(failover.at)}
                    </time>
                </li>
            ))}
        </ul>
    );
}

/** Marks across the steps, from the failure until the new leader. */
export function FailoverMarks({ failovers, scale }: { failovers: Failover[]; scale: TimeScale }) {
    return (
        <>
            {failovers.map(({ at, until, failed }) => {
                const left = scale.position(at);
                const width = scale.position(until) - left;
                return (
                    <em
                        key={until}
                        class={failed ? "failed" : undefined}
                        style={{ left: `${left * 100}%`, width: `${width * 100}%` }}
                    />
                );
            })}
        </>
    );
}
