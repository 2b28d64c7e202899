/** All names under which instances are registered. */
import { Age } from "../../components/age";
import { Badge, Empty, Time } from "../../components/basics";
import { Loaded } from "../../components/loaded";
import { type Column, Table } from "../../components/table";
import { useDeployments } from "../../data/deployments";
import { type Name, useNames, withDeployments } from "../../data/instances";
import { isLimited } from "../../data/session";
import { messages } from "../../i18n";
import { formatNumber, parseTime } from "../../lib/format";
import { Tabs } from "../deployments/tabs";

export function InstancesPage() {
    const t = messages.value;
    const names = useNames();
    const { data: deployments = [] } = useDeployments();
    return (
        <>
            <header class="page-header">
                <div>
                    <h1>{t.instances.title}</h1>
                    <p class="muted">{t.instances.text}</p>
                </div>
                <Tabs />
            </header>
            <Loaded resource={names} placeholder={<List names={undefined} />}>
                {(counts) => (
                    <div class="stack">
                        <List names={withDeployments(counts, deployments)} />
                        <Age of={names} text={t.deployments.counted}>
                            {isLimited() && t.instances.limited}
                        </Age>
                    </div>
                )}
            </Loaded>
        </>
    );
}

function List({ names }: { names: Name[] | undefined }) {
    const t = messages.value.instances;
    return (
        <section class="card">
            {names?.length === 0 ? (
                <Empty
                    icon="services"
                    title={t.none}
                    text={t.noneText}
                    command="abide run --service payments -- node app.js"
                />
            ) : (
                <Table
                    label={t.title}
                    columns={columns()}
                    rows={names}
                    keyOf={({ name }) => name}
                    linkTo={({ name }) => ({ to: ["instances", name] })}
                />
            )}
        </section>
    );
}

function columns(): Column<Name>[] {
    const t = messages.value;
    return [
        {
            title: t.instances.name,
            width: "minmax(120px, 2fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ name }) => <strong title={name}>{name}</strong>,
        },
        {
            title: t.instances.deployment,
            width: "minmax(120px, 2fr)",
            cell: ({ deployments }) => deployments.map(({ uri }) => uri).join(", ") || <span class="muted">–</span>,
        },
        {
            title: t.invocations.status,
            width: "minmax(112px, 1fr)",
            narrow: "112px",
            cell: (name) => <Status name={name} />,
        },
        {
            title: t.instances.title,
            width: "80px",
            narrow: "72px",
            align: "end",
            cell: ({ instances }) => formatNumber(instances),
        },
        {
            title: t.instances.latest,
            width: "136px",
            align: "end",
            cell: ({ latest }) => <Time at={latest === undefined ? null : parseTime(latest)} />,
        },
    ];
}

function Status({ name: { instances, silent } }: { name: Name }) {
    const t = messages.value.instances;
    if (instances === 0) return <Badge tone="red">{t.noInstance}</Badge>;
    return silent > 0 ? (
        <Badge tone="amber">{t.silent(formatNumber(silent))}</Badge>
    ) : (
        <Badge tone="green">{t.live}</Badge>
    );
}
