/** One partition: its replicas with their copies of the log, its segments, and the choice of another leader. */
import { signal } from "@preact/signals";
import { Button } from "../../components/basics";
import { Option, confirm, toast, toastError, useAttempt } from "../../components/dialog";
import { Loaded } from "../../components/loaded";
import { type Column, Table } from "../../components/table";
import { type Member, type Partition, type Replica, byName } from "../../data/cluster";
import {
    type Log,
    type LogCopy,
    type LogSegment,
    getPinned,
    loadLog,
    moveLeader,
    pinLeader,
} from "../../data/placement";
import { messages } from "../../i18n";
import { formatNumber } from "../../lib/format";
import { invalidate, useResource } from "../../lib/resource";
import { cellOf } from "./cells";

interface DetailsProps {
    partition: Partition;
    members: Member[];
    onChange: () => void;
}

export function PartitionDetails({ partition, members, onChange }: DetailsProps) {
    const t = messages.value.operate;
    const id = partition.partition;
    const log = useResource(`log:${id}`, (signal) => loadLog(id, signal), { every: 5000 });
    const nameOf = (node: string) => members.find((member) => member.node === node)?.name ?? node;
    return (
        <div class="partition-details">
            <Table
                label={t.replicas}
                columns={replicaColumns(partition, onChange)}
                rows={rowsOf(partition, log.data, nameOf)}
                keyOf={({ node }) => node}
            />
            <Pinned partition={id} nameOf={nameOf} />
            <Loaded resource={log}>
                {({ segments }) => (
                    <Table
                        label={t.segments}
                        columns={segmentColumns(nameOf)}
                        rows={segments}
                        keyOf={({ epoch }) => String(epoch)}
                    />
                )}
            </Loaded>
        </div>
    );
}

/** Says which node is preferred as the leader, and ends that. */
function Pinned({ partition, nameOf }: { partition: number; nameOf: (node: string) => string }) {
    const t = messages.value.operate;
    const [busy, attempt] = useAttempt();
    const { data: node, reload } = useResource(`pin:${partition}`, (signal) => getPinned(partition, signal));
    if (!node) return null;
    const unpin = () =>
        attempt(async () => {
            await pinLeader(partition, null);
            reload();
        });
    return (
        <div class="row wrap pinned">
            {t.pinned(nameOf(node))}
            <Button needs="operate" look="small" busy={busy} onClick={unpin}>
                {t.unpin}
            </Button>
        </div>
    );
}

interface Row {
    node: string;
    name: string;
    replica: Replica | undefined;
    copy: LogCopy | undefined;
}

/** A node may hold a copy of the log without a replica, and the other way round. */
function rowsOf(partition: Partition, log: Log | undefined, nameOf: (node: string) => string): Row[] {
    const copies = log?.copies ?? [];
    const nodes = new Set([...partition.replicas.map(({ node }) => node), ...copies.map((copy) => copy.plain_node_id)]);
    const rows = [...nodes].map((node) => ({
        node,
        name: nameOf(node),
        replica: partition.replicas.find((replica) => replica.node === node),
        copy: copies.find((copy) => copy.plain_node_id === node),
    }));
    return rows.sort(byName);
}

function replicaColumns(partition: Partition, onChange: () => void): Column<Row>[] {
    const t = messages.value.operate;
    const number = (title: string, value: (row: Row) => number | null | undefined, narrow?: string): Column<Row> => ({
        title,
        width: "minmax(64px, 1fr)",
        narrow,
        align: "end",
        cell: (row) => {
            const found = value(row);
            return found === null || found === undefined ? <span class="muted">–</span> : formatNumber(found);
        },
    });
    return [
        {
            title: t.node,
            width: "minmax(64px, 1fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ name }) => <strong>{name}</strong>,
        },
        {
            title: t.role,
            width: "88px",
            cell: ({ replica }) => (replica ? cellOf(replica).text : <span class="muted">{t.cells.none}</span>),
        },
        number(t.applied, ({ replica }) => replica?.applied),
        number(t.lag, ({ replica }) => replica?.lag, "56px"),
        { title: t.tail, width: "minmax(88px, 1fr)", align: "end", cell: ({ copy }) => <Tail copy={copy} /> },
        number(t.committed, ({ copy }) => copy?.committed_lsn),
        number(t.trimmed, ({ copy }) => copy?.trimmed_lsn),
        {
            title: t.change,
            width: "104px",
            narrow: "104px",
            align: "end",
            cell: ({ replica }) => <MoveButton partition={partition} replica={replica} onChange={onChange} />,
        },
    ];
}

function Tail({ copy }: { copy: LogCopy | undefined }) {
    if (copy?.unreachable) {
        return (
            <span class="muted" title={copy.unreachable}>
                {messages.value.operate.cells.silent}
            </span>
        );
    }
    return typeof copy?.tail_lsn === "number" ? <>{formatNumber(copy.tail_lsn)}</> : <span class="muted">–</span>;
}

interface MoveProps {
    partition: Partition;
    replica: Replica | undefined;
    onChange: () => void;
}

function MoveButton({ partition, replica, onChange }: MoveProps) {
    const t = messages.value.operate;
    if (!replica || replica.node === partition.leader || replica.role === null) return null;
    const ask = async () => {
        const from = partition.leader_name ?? t.noLeader;
        const name = replica.name ?? replica.node;
        const pins = signal(false);
        const yes = await confirm({
            title: t.moveTitle(partition.partition, name),
            text: (
                <>
                    {t.moveText(from, name, formatNumber(replica.lag ?? 0))}
                    <Option label={t.pin} value={pins} />
                </>
            ),
            action: t.makeLeader,
        });
        if (!yes) return;
        try {
            if (pins.value) await pinLeader(partition.partition, replica.node);
            await moveLeader(partition.partition, replica.node);
            invalidate("pin");
            toast(t.moveStarted(partition.partition, name));
            onChange();
        } catch (error) {
            toastError(error);
        }
    };
    return (
        <Button needs="operate" look="small" onClick={ask}>
            {t.makeLeader}
        </Button>
    );
}

function segmentColumns(nameOf: (node: string) => string): Column<LogSegment>[] {
    const t = messages.value.operate;
    return [
        {
            title: t.segments,
            width: "minmax(120px, 1fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ base_lsn, end_lsn }) =>
                `${formatNumber(base_lsn)} – ${typeof end_lsn === "number" ? formatNumber(end_lsn) : t.open}`,
        },
        { title: t.epoch, width: "64px", narrow: "56px", align: "end", cell: ({ epoch }) => formatNumber(epoch) },
        {
            title: t.written,
            width: "minmax(120px, 2fr)",
            cell: ({ replica_set }) => replica_set.map(nameOf).join(", "),
        },
        { title: t.quorum, width: "104px", align: "end", cell: ({ write_quorum }) => formatNumber(write_quorum) },
    ];
}
