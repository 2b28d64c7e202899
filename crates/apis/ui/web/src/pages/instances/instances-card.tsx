/** The instances that are registered under one name, with their last heartbeats. */
import { Badge, Empty, Note, Time } from "../../components/basics";
import { Loaded } from "../../components/loaded";
import { type Column, Table } from "../../components/table";
import { useCluster } from "../../data/cluster";
import { type Instance, arePreserved, isSilent, useInstances } from "../../data/instances";
import { messages } from "../../i18n";
import { isDenied } from "../../lib/api";
import { formatAge, formatDuration, formatNumber, parseTime } from "../../lib/format";
import { isNarrow } from "../../lib/preferences";
import { quoted } from "../../lib/shell";

export function InstancesCard({ name }: { name: string }) {
    const t = messages.value;
    const instances = useInstances(name);
    return (
        <section class="card" aria-label={t.instances.title}>
            <header>
                <h2>{t.instances.title}</h2>
                {instances.data && <span class="muted">{formatNumber(instances.data.length)}</span>}
            </header>
            <Loaded resource={instances} placeholder={<List instances={undefined} />}>
                {(data) => (data.length > 0 ? <List instances={data} /> : <None name={name} />)}
            </Loaded>
        </section>
    );
}

function None({ name }: { name: string }) {
    const t = messages.value.instances;
    // Queries leave out what the token does not cover.
    const { error } = useCluster();
    if (isDenied(error)) return <Empty title={t.hidden} text={t.hiddenText(name)} />;
    return (
        <Empty
            icon="warning"
            title={t.noneOf(name)}
            text={t.noneOfText}
            command={`abide run --service ${quoted(name)} -- node app.js`}
        />
    );
}

function List({ instances }: { instances: Instance[] | undefined }) {
    const t = messages.value.instances;
    return (
        <>
            {instances && arePreserved(instances) && (
                <div class="body">
                    <Note tone="amber">{t.preserved}</Note>
                </div>
            )}
            <Table label={t.title} columns={columns()} rows={instances} keyOf={({ id }) => id} />
        </>
    );
}

function columns(): Column<Instance>[] {
    const t = messages.value;
    return [
        {
            title: t.instances.instance,
            width: "minmax(120px, 3fr)",
            cell: ({ id }) => <strong title={id}>{id}</strong>,
        },
        {
            title: t.instances.address,
            width: "156px",
            narrow: "minmax(0, 1fr)",
            cell: (instance) => <code title={instance.id}>{addressOf(instance)}</code>,
        },
        {
            title: t.invocations.status,
            width: "128px",
            narrow: "116px",
            cell: (instance) => <Status instance={instance} />,
        },
        {
            title: t.instances.zone,
            width: "minmax(72px, 1fr)",
            cell: ({ region, zone }) => [region, zone].filter(Boolean).join(".") || <span class="muted">–</span>,
        },
        {
            title: t.instances.metadata,
            width: "minmax(80px, 2fr)",
            cell: ({ metadata = [] }) => (
                <span class="muted" title={metadata.join("\n")}>
                    {metadata.join(", ") || "–"}
                </span>
            ),
        },
        {
            title: isNarrow.value ? t.invocations.age : t.deployments.registered,
            width: "104px",
            narrow: "44px",
            align: "end",
            cell: ({ registered_at }) => <Time at={parseTime(registered_at)} short={isNarrow.value} />,
        },
    ];
}

const addressOf = ({ ip, port }: Instance) => (ip.includes(":") ? `[${ip}]:${port}` : `${ip}:${port}`);

function Status({ instance }: { instance: Instance }) {
    const t = messages.value.instances;
    if (!isSilent(instance)) return <Badge tone="green">{t.live}</Badge>;
    const silence = Math.round(instance.silence ?? 0) * 1000;
    return (
        <span title={t.silentText(formatDuration(silence))}>
            <Badge tone="amber">{t.silentFor(formatAge(silence))}</Badge>
        </span>
    );
}
