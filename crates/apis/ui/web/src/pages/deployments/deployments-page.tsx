/** All deployments, the newest first, with what still needs each one. */
import { useEffect } from "preact/hooks";
import { Age } from "../../components/age";
import { Button, Time } from "../../components/basics";
import { DeploymentName } from "../../components/deployment-name";
import { Loaded, describeError } from "../../components/loaded";
import { FirstService, RegisterForm } from "../../components/register";
import { type Column, Table } from "../../components/table";
import { Percent, Ramps } from "../../components/traffic";
import { type Deployment, useDeployments } from "../../data/deployments";
import { useNeeds } from "../../data/pruning";
import { may } from "../../data/session";
import { shareOf, useTraffic } from "../../data/traffic";
import { messages } from "../../i18n";
import { formatCount, parseTime } from "../../lib/format";
import { navigate, query, setQuery, to } from "../../lib/router";
import { PruneButton } from "./prune";
import { UseBadge, describeNeeds, useOf } from "./status";
import { Tabs } from "./tabs";

export function DeploymentsPage() {
    const t = messages.value;
    const deployments = useDeployments();
    // Either `1` or the address to register.
    const registering = query.value.get("register");
    const isRegistering = registering !== null && may("deploy");
    return (
        <>
            <header class="page-header">
                <div>
                    <h1>{t.frame.pages.deployments}</h1>
                </div>
                <Tabs />
                {deployments.data && deployments.data.length > 1 && <PruneButton />}
                {deployments.data && deployments.data.length > 0 && !isRegistering && (
                    <Button needs="deploy" look="primary" onClick={() => setQuery({ register: "1" })}>
                        {t.registration.title}
                    </Button>
                )}
            </header>
            {isRegistering && deployments.data?.length !== 0 && (
                <section class="card register">
                    <div class="row title">
                        <h2>{t.registration.title}</h2>
                        <span class="push" />
                        <Button
                            look="quiet small"
                            icon="close"
                            label={t.common.close}
                            onClick={() => setQuery({ register: null })}
                        />
                    </div>
                    <RegisterForm
                        address={registering === "1" ? undefined : registering}
                        onRegistered={(id) => navigate(to(["deployments", id]))}
                    />
                </section>
            )}
            <Loaded resource={deployments} placeholder={<List rows={undefined} />}>
                {(rows) => (rows.length === 0 ? <FirstService /> : <List rows={rows} />)}
            </Loaded>
        </>
    );
}

function List({ rows }: { rows: Deployment[] | undefined }) {
    const t = messages.value;
    const { data: traffic } = useTraffic();
    const needs = useNeeds();
    // Invocations may have started on a deployment between the count and the end of its traffic.
    useEffect(() => {
        if (traffic) needs.reload();
    }, [traffic?.deployments.map(({ state }) => state).join()]);
    const columns: Column<Deployment>[] = [
        {
            title: t.invocation.deployment,
            width: "minmax(0, 2fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ id }) => (
                <strong>
                    <DeploymentName id={id} />
                </strong>
            ),
        },
        {
            title: t.invocations.status,
            width: "112px",
            narrow: "96px",
            cell: ({ id }) => (
                <UseBadge
                    use={useOf(
                        shareOf(traffic, id),
                        needs.loading || needs.freshness === "late" ? undefined : needs.data?.get(id),
                    )}
                />
            ),
        },
        {
            title: t.traffic.title,
            width: "80px",
            narrow: "56px",
            align: "end",
            cell: ({ id }) => <Percent services={shareOf(traffic, id)?.services} />,
        },
        {
            title: t.pruning.neededBy,
            width: "minmax(0, 1.5fr)",
            cell: ({ id }) => {
                const found = needs.data?.get(id);
                if (!found || needs.error) return <span class="muted">–</span>;
                const text = describeNeeds(found);
                return text ? <span title={text}>{text}</span> : <span class="muted">{t.pruning.nothing}</span>;
            },
        },
        { title: t.overview.services, width: "80px", align: "end", cell: (row) => formatCount(row.services.length) },
        {
            title: t.deployments.registered,
            width: "104px",
            align: "end",
            cell: (row) => <Time at={parseTime(row.created_at)} />,
        },
    ];
    return (
        <div class="stack">
            {traffic && <Ramps shares={traffic.deployments} traffic={traffic} />}
            <section class="card">
                <Table
                    label={t.frame.pages.deployments}
                    columns={columns}
                    rows={rows}
                    keyOf={({ id }) => id}
                    linkTo={({ id }) => ({ to: ["deployments", id] })}
                />
            </section>
            {needs.error && <span class="muted">{t.deployments.notCounted(describeError(needs.error))}</span>}
            <Age of={needs} text={t.deployments.counted} />
        </div>
    );
}
