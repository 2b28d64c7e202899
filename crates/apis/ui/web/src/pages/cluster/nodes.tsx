/** The nodes with their state and load, and what an operator can change about them. */
import { Badge, Button, type Tone } from "../../components/basics";
import { confirm, toast, toastError } from "../../components/dialog";
import { type Column, Table } from "../../components/table";
import { type Member, isSilent } from "../../data/cluster";
import { withNames } from "../../data/problems";
import { type NodeChange, changeNode } from "../../data/placement";
import type { LiveCluster } from "../../data/rates";
import { may } from "../../data/session";
import { messages } from "../../i18n";
import { formatBytes, formatDuration, formatNumber } from "../../lib/format";
import { formatRate } from "./rates";

type StateName = keyof typeof messages.value.operate.states;

/** The worst that is known about a node. */
export function stateOf(member: Member): { name: StateName; tone: Tone; reason?: string | null } {
    if (isSilent(member)) return { name: "silent", tone: "red", reason: member.unreachable_reason };
    if (member.status === "suspect") return { name: "suspect", tone: "amber" };
    if (member.phase === "starting-up") return { name: "starting", tone: "accent" };
    if (member.phase === "stopping") return { name: "stopping", tone: "amber" };
    if (member.state !== "active") return { name: member.state, tone: "amber" };
    if (member.ready === false) return { name: "unready", tone: "amber", reason: member.unready_reason };
    return { name: "active", tone: "green" };
}

export function Nodes({ live, onChange }: { live: LiveCluster; onChange: () => void }) {
    const t = messages.value.operate;
    return (
        <section class="card">
            <header>
                <h2>{t.nodes}</h2>
            </header>
            <Table
                label={t.nodes}
                columns={nodeColumns(live, onChange)}
                rows={live.stats.members}
                keyOf={({ node }) => node}
            />
        </section>
    );
}

function nodeColumns({ stats, rates }: LiveCluster, onChange: () => void): Column<Member>[] {
    const t = messages.value.operate;
    const number = (
        title: string,
        width: string,
        text: (member: Member) => string | null | undefined,
    ): Column<Member> => ({
        title,
        width,
        align: "end",
        cell: (member) => (isSilent(member) ? null : text(member)) ?? <span class="muted">–</span>,
    });
    const rate = (member: Member, name: "invocations" | "records" | "cores") => {
        const found = rates.get(member.node);
        return found && formatRate(found[name]);
    };
    const columns: Column<Member>[] = [
        {
            title: t.node,
            width: "minmax(120px, 1.5fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ node, name, location }) => (
                <span title={node}>
                    <strong>{name}</strong> <span class="muted">{location}</span>
                </span>
            ),
        },
        {
            title: t.state,
            width: "116px",
            narrow: "104px",
            cell: (member) => {
                const { name, tone, reason } = stateOf(member);
                return (
                    <span title={reason ?? undefined}>
                        <Badge tone={tone}>{t.states[name]}</Badge>
                    </span>
                );
            },
        },
        number(t.leads, "64px", ({ leads }) => (leads === null ? null : formatNumber(leads))),
        number(t.invocationRate, "96px", (member) => rate(member, "invocations")),
        number(t.recordRate, "80px", (member) => rate(member, "records")),
        number(t.cores, "72px", (member) => rate(member, "cores")),
        number(t.memory, "72px", ({ load }) => load && formatBytes(load.resident_bytes)),
        number(t.disk, "72px", ({ disk }) => (disk?.free_bytes == null ? null : formatBytes(disk.free_bytes))),
        number(t.uptime, "72px", ({ uptime_ms }) => (uptime_ms === null ? null : formatDuration(uptime_ms))),
    ];
    // The data of a single node cannot move.
    if (stats.members.length > 1 && may("operate")) {
        columns.push({
            title: t.change,
            width: "84px",
            narrow: "76px",
            align: "end",
            cell: (member) => <ChangeButton member={member} onChange={onChange} />,
        });
    }
    return columns;
}

function ChangeButton({ member, onChange }: { member: Member; onChange: () => void }) {
    const t = messages.value.operate;
    if (member.state === "removed") return null;
    const change: NodeChange = member.state === "draining" ? "activate" : "drain";
    const ask = async () => {
        try {
            const effects = await changeNode(member.node, change);
            const yes = await confirm({
                title: t.changeTitle(t.changes[change], member.name),
                text: effects.map((effect) => (
                    <span key={effect} class="effect">
                        {withNames(effect, [member])}
                    </span>
                )),
                action: t.changes[change],
            });
            if (!yes) return;
            await changeNode(member.node, change, effects);
            toast(t.changed[change](member.name));
            onChange();
        } catch (error) {
            toastError(error);
        }
    };
    return (
        <Button look="small" onClick={ask} aria-label={`${t.changes[change]}: ${member.name}`}>
            {t.changes[change]}
        </Button>
    );
}
