/** Partitions as rows, nodes as columns, and a cell for each replica. A row opens its log. */
import { useCallback, useRef } from "preact/hooks";
import { Icon } from "../../components/icon";
import { moveFocus } from "../../components/menu";
import { VirtualList } from "../../components/virtual-list";
import type { ClusterStats, Partition } from "../../data/cluster";
import { messages } from "../../i18n";
import { query, setQuery } from "../../lib/router";
import { cellOf } from "./cells";
import { stateOf } from "./nodes";
import { PartitionDetails } from "./partition-details";

const rowHeight = 32;

export function Partitions({ stats, onChange }: { stats: ClusterStats; onChange: () => void }) {
    const t = messages.value.operate;
    const root = useRef<HTMLDivElement>(null);
    const selected = query.value.get("partition");
    const isOpen = useCallback(({ partition }: Partition) => String(partition) === selected, [selected]);
    return (
        <section class="card" aria-label={t.partitions}>
            <header>
                <h2>{t.partitions}</h2>
                <span class="muted">{stats.partitions_total}</span>
                <span class="push" />
                <Legend />
            </header>
            <div
                ref={root}
                class="matrix"
                style={{ "--nodes": stats.members.length }}
                onKeyDown={(event) => {
                    if ((event.target as HTMLElement).matches(".select")) moveFocus(event, root.current, ".select");
                }}
            >
                <div class="matrix-row head" aria-hidden="true">
                    <span />
                    {stats.members.map((member) => (
                        <span key={member.node} class="truncate" title={member.node}>
                            <i class={`dot ${stateOf(member).tone}`} />
                            {member.name}
                        </span>
                    ))}
                </div>
                <VirtualList
                    items={stats.partitions}
                    keyOf={({ partition }) => String(partition)}
                    height={rowHeight}
                    isTall={isOpen}
                    render={(partition) => (
                        <div key={partition.partition}>
                            <Row
                                partition={partition}
                                stats={stats}
                                isOpen={isOpen(partition)}
                                onSelect={() =>
                                    setQuery({ partition: isOpen(partition) ? null : String(partition.partition) })
                                }
                            />
                            {isOpen(partition) && (
                                <PartitionDetails partition={partition} members={stats.members} onChange={onChange} />
                            )}
                        </div>
                    )}
                />
            </div>
        </section>
    );
}

function Legend() {
    const t = messages.value.operate.cells;
    return (
        <span class="legend" aria-hidden="true">
            <i class="cell leader" /> {t.leader}
            <i class="cell follower" /> {t.follower}
        </span>
    );
}

interface RowProps {
    partition: Partition;
    stats: ClusterStats;
    isOpen: boolean;
    onSelect: () => void;
}

function Row({ partition, stats, isOpen, onSelect }: RowProps) {
    const t = messages.value.operate;
    const cells = stats.members.map(({ node, name }) => {
        const replica = partition.replicas.find((replica) => replica.node === node);
        return { node, name, replica, ...cellOf(replica) };
    });
    const spoken = cells.filter(({ replica }) => replica).map(({ name, text }) => `${name}: ${text}`);
    return (
        <div class={`matrix-row ${isOpen ? "selected" : ""}`}>
            <button
                type="button"
                class="select"
                aria-expanded={isOpen}
                aria-label={`${t.partition} ${partition.partition}. ${spoken.join(", ")}`}
                onClick={onSelect}
            >
                <Icon name={isOpen ? "down" : "right"} size={12} />
                {partition.partition}
            </button>
            {cells.map(({ node, look, text, title }) => (
                <span key={node} class={`cell ${look}`} title={title} aria-hidden="true">
                    {text}
                </span>
            ))}
        </div>
    );
}
