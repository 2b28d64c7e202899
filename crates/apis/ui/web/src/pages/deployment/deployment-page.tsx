/** One deployment: its traffic, a check of its code, what still runs on it, and how to retire it. */
import { useEffect } from "preact/hooks";
import { Button, CopyButton, Note, Prose, Time } from "../../components/basics";
import { DeploymentLink } from "../../components/deployment-name";
import { confirm, toast, toastError } from "../../components/dialog";
import { Loaded } from "../../components/loaded";
import { type Column, Table } from "../../components/table";
import { Percent, RampButton, Ramps, TrafficButton } from "../../components/traffic";
import { Unknown } from "../../components/unknown";
import { type Deployment, modeOf, remove, useDeployment, useRemaining } from "../../data/deployments";
import { registeredName } from "../../data/instances";
import { isFallback, useNeeds } from "../../data/pruning";
import { runnerName } from "../../data/runners";
import { type Service, useServices } from "../../data/services";
import { may } from "../../data/session";
import {
    type Share,
    type Traffic,
    alternativesTo,
    canRollBack,
    hasAllTraffic,
    shareOf,
    useTraffic,
} from "../../data/traffic";
import { messages } from "../../i18n";
import { ApiError, hasCode } from "../../lib/api";
import { formatNumber, parseTime } from "../../lib/format";
import { navigate, to } from "../../lib/router";
import { useTitle } from "../../lib/text";
import { InstancesCard } from "../instances/instances-card";
import { UseBadge, describeNeeds, useOf } from "../deployments/status";
import { CheckCard } from "./check";
import { RemainingCard } from "./remaining";
import { RunnersCard } from "./runners";

export function DeploymentPage({ id }: { id: string }) {
    const deployment = useDeployment(id);
    const t = messages.value;
    const uri = deployment.data?.uri;
    useTitle(uri);
    return (
        <Loaded resource={deployment} placeholder={<div class="card loading-block" aria-busy="true" />}>
            {(data) =>
                data ? <Details deployment={data} /> : <Unknown name={id} list="deployments" texts={t.deployments} />
            }
        </Loaded>
    );
}

function Details({ deployment }: { deployment: Deployment }) {
    const t = messages.value.deployments;
    const { data: services } = useServices();
    const remaining = useRemaining();
    const needs = useNeeds();
    const countAgain = () => {
        remaining.reload();
        needs.reload();
    };
    const name = registeredName(deployment.uri);
    const runners = runnerName(deployment.uri);
    const { data: traffic } = useTraffic();
    const share = shareOf(traffic, deployment.id);
    // Invocations may have started since an earlier count.
    const counted = needs.loading || needs.freshness !== "current" ? undefined : needs.data?.get(deployment.id);
    const use = useOf(share, counted);
    useEffect(() => {
        if (share) countAgain();
    }, [share?.state]);
    return (
        <div class="stack">
            <header class="page-header">
                <div>
                    <h1>{deployment.uri}</h1>
                    <div class="row wrap status-line">
                        <UseBadge use={use} />
                        {use && <span>{t.useTexts[use]}</span>}
                    </div>
                </div>
                <div class="row wrap">
                    {traffic && share && !share.ramp && <TrafficActions share={share} traffic={traffic} />}
                    {!share?.ramp && <Remove deployment={deployment} />}
                </div>
            </header>
            {traffic && share && (
                <Ramps
                    shares={[share, ...alternativesTo(share, traffic).filter(({ ramp }) => ramp)]}
                    traffic={traffic}
                />
            )}
            {deployment.info?.map(({ message }) => (
                <Note key={message} tone="amber">
                    {message}
                </Note>
            ))}
            {counted && isFallback(counted) && (
                <Note tone="amber">
                    {messages.value.pruning.stillNeeded(describeNeeds({ ...counted, traffic: false, started: 0 }))}
                </Note>
            )}
            <Facts deployment={deployment} />
            {name !== null && <InstancesCard name={name} />}
            {runners !== null && <RunnersCard name={runners} />}
            <RemainingCard
                deployment={deployment.id}
                remaining={{ ...remaining, reload: countAgain }}
                isDrained={use === "drained"}
                targets={traffic && share ? alternativesTo(share, traffic) : []}
            />
            {share && may("deploy") && <CheckCard share={share} />}
            <Services deployment={deployment} share={share} current={services} />
        </div>
    );
}

function TrafficActions({ share, traffic }: { share: Share; traffic: Traffic }) {
    const canRamp = !hasAllTraffic(share) && alternativesTo(share, traffic).some(({ state }) => state === "current");
    return (
        <>
            {!hasAllTraffic(share) && <TrafficButton share={share} action="promote" />}
            {canRamp && <RampButton share={share} />}
            {canRollBack(share, traffic) && <TrafficButton share={share} action="rollBack" />}
        </>
    );
}

/** Resolves to whether the deployment was removed. If the server refuses, the user can force the removal. */
async function askAndRemove({ id, uri }: Deployment): Promise<boolean> {
    const { deployments: t, traffic } = messages.value;
    if (!(await confirm({ title: t.removeTitle(uri), text: t.removeText, action: t.remove, danger: true })))
        return false;
    try {
        await remove(id, { force: false });
    } catch (error) {
        // Force does not help during a ramp.
        const isInUse = hasCode(
            error,
            "deployment-has-traffic",
            "deployment-has-invocations",
            "deployment-has-handler",
        );
        if (!(error instanceof ApiError && isInUse)) throw error;
        const text = (
            <>
                <span class="refusal">
                    <Prose text={error.message} />
                </span>
                {t.removeUsedText}
            </>
        );
        const question = { title: traffic.forceTitle, text, action: traffic.force, danger: true, typed: uri };
        if (!(await confirm(question))) return false;
        await remove(id, { force: true });
    }
    return true;
}

function Remove({ deployment }: { deployment: Deployment }) {
    const t = messages.value.deployments;
    const onClick = async () => {
        try {
            if (!(await askAndRemove(deployment))) return;
            toast(t.removed);
            navigate(to(["deployments"]), { replace: true });
        } catch (error) {
            toastError(error);
        }
    };
    return (
        <Button needs="deploy" icon="trash" look="danger" onClick={onClick}>
            {t.remove}
        </Button>
    );
}

function Facts({ deployment }: { deployment: Deployment }) {
    const t = messages.value;
    const { min_protocol_version: min, max_protocol_version: max } = deployment;
    const facts: [string, preact.ComponentChildren][] = [
        [t.deployments.registered, <Time at={parseTime(deployment.created_at)} />],
        [t.deployments.protocol, [deployment.http_version, `v${min}–v${max}`].filter(Boolean).join(" · ")],
        [t.deployments.mode, deployment.protocol_type ? t.deployments.modes[modeOf(deployment)] : "AWS Lambda"],
    ];
    if (deployment.request_limit) facts.push([t.deployments.requestLimit, deployment.request_limit]);
    if (deployment.assume_role_arn) facts.push([t.deployments.role, deployment.assume_role_arn]);
    if (deployment.sdk_version) facts.push(["SDK", deployment.sdk_version]);
    for (const [name, value] of Object.entries(deployment.metadata ?? {})) facts.push([name, value]);
    return (
        <section class="card">
            <dl class="facts flow body">
                <div class="double">
                    <dt>{t.invocations.id}</dt>
                    <dd class="row copied">
                        <code class="truncate" title={deployment.id}>
                            {deployment.id}
                        </code>
                        <CopyButton text={deployment.id} />
                    </dd>
                </div>
                {facts.map(([name, value]) => (
                    <div key={name} class={name === t.deployments.role ? "double" : undefined}>
                        <dt>{name}</dt>
                        <dd>{value}</dd>
                    </div>
                ))}
            </dl>
        </section>
    );
}

type Pair = Deployment["services"][number];

interface ServicesProps {
    deployment: Deployment;
    share: Share | undefined;
    current: Service[] | undefined;
}

function Services({ deployment, share, current }: ServicesProps) {
    const t = messages.value;
    const latest = ({ name }: Pair) => current?.find((service) => service.name === name);
    const columns: Column<Pair>[] = [
        {
            title: t.overview.service,
            width: "minmax(0, 2fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ name }) => <strong>{name}</strong>,
        },
        {
            title: t.deployments.newCalls,
            width: "minmax(0, 1fr)",
            narrow: "minmax(0, 1fr)",
            cell: (pair) => {
                const service = latest(pair);
                if (!service) return <span class="muted">–</span>;
                const percent = share?.services.find(({ name }) => name === pair.name)?.percent ?? 0;
                if (service.deployment_id === deployment.id || percent > 0) return t.deployments.here;
                return <DeploymentLink id={service.deployment_id} />;
            },
        },
        {
            title: t.traffic.title,
            width: "80px",
            narrow: "48px",
            align: "end",
            cell: (pair) => <Percent services={share?.services.filter(({ name }) => name === pair.name)} />,
        },
        { title: t.deployments.revision, width: "80px", align: "end", cell: ({ revision }) => formatNumber(revision) },
    ];
    return (
        <section class="card">
            <header>
                <h2>{t.overview.services}</h2>
            </header>
            <Table
                label={t.overview.services}
                columns={columns}
                rows={deployment.services}
                keyOf={({ name }) => name}
                linkTo={({ name }) => ({ to: ["services", name] })}
            />
        </section>
    );
}
