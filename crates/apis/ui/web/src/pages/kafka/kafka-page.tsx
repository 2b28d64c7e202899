/** Kafka clusters, and which topics call which handlers. */
import { useState } from "preact/hooks";
import { Button, Empty, Time } from "../../components/basics";
import { confirm, toast, toastError } from "../../components/dialog";
import { Loaded } from "../../components/loaded";
import { Target } from "../../components/status";
import { type Column, Table } from "../../components/table";
import {
    type Kafka,
    type KafkaCluster,
    type Subscription,
    clusterOf,
    deleteKafkaCluster,
    deleteSubscription,
    useKafka,
} from "../../data/kafka";
import { isLimited } from "../../data/session";
import { messages } from "../../i18n";
import { formatNumber, parseTime } from "../../lib/format";
import { prefix } from "../../lib/router";
import { Tabs } from "../cluster/tabs";
import { ClusterDialog, SubscriptionDialog } from "./dialogs";

type Opened = "cluster" | "subscription" | null;

export function KafkaPage() {
    const t = messages.value.kafka;
    const kafka = useKafka();
    const [opened, open] = useState<Opened>(null);
    const close = () => open(null);
    const clusters = kafka.data?.clusters ?? [];
    return (
        <>
            <header class="page-header">
                <div>
                    <h1>{t.title}</h1>
                    <p class="muted">{t.text}</p>
                </div>
                <Tabs />
            </header>
            <Loaded resource={kafka} placeholder={<div class="card loading-block" aria-busy="true" />}>
                {(data) => <Content kafka={data} onOpen={open} onChange={kafka.reload} />}
            </Loaded>
            {opened === "cluster" && <ClusterDialog onClose={close} onChange={kafka.reload} />}
            {opened === "subscription" && (
                <SubscriptionDialog clusters={clusters} onClose={close} onChange={kafka.reload} />
            )}
        </>
    );
}

interface ContentProps {
    kafka: Kafka;
    onOpen: (dialog: Opened) => void;
    onChange: () => void;
}

function Content({ kafka, onOpen, onChange }: ContentProps) {
    const t = messages.value.kafka;
    const { clusters, subscriptions } = kafka;
    // Kafka clusters belong to no service.
    if (!isLimited() && clusters.length === 0 && subscriptions.length === 0) {
        const example = JSON.stringify({ name: "main", properties: { "bootstrap.servers": "localhost:9092" } });
        return (
            <section class="card">
                <Empty
                    icon="input"
                    title={t.none}
                    text={t.noneText}
                    command={`curl ${location.origin}${prefix}/kafka-clusters -H 'content-type: application/json' -d '${example}'`}
                >
                    <Button needs="deploy" look="primary" onClick={() => onOpen("cluster")}>
                        {t.addCluster}
                    </Button>
                </Empty>
            </section>
        );
    }
    return (
        <div class="stack">
            <section class="card">
                <header>
                    <h2>{t.subscriptions}</h2>
                    <span class="push" />
                    <Button
                        needs="deploy"
                        look="small"
                        onClick={() => onOpen("subscription")}
                        disabled={clusters.length === 0}
                    >
                        {t.addSubscription}
                    </Button>
                </header>
                {subscriptions.length > 0 ? (
                    <Table
                        label={t.subscriptions}
                        columns={subscriptionColumns(onChange)}
                        rows={subscriptions}
                        keyOf={({ id }) => id}
                    />
                ) : (
                    <Empty icon="input" isFiltered title={t.noSubscriptions} text={t.noSubscriptionsText} />
                )}
            </section>
            {!isLimited() && (
                <section class="card">
                    <header>
                        <h2>{t.clusters}</h2>
                        <span class="push" />
                        <Button needs="deploy" look="small" onClick={() => onOpen("cluster")}>
                            {t.addCluster}
                        </Button>
                    </header>
                    <Table
                        label={t.clusters}
                        columns={clusterColumns(subscriptions, onChange)}
                        rows={clusters}
                        keyOf={({ name }) => name}
                    />
                </section>
            )}
        </div>
    );
}

const propertiesText = (properties: Record<string, string>) =>
    Object.entries(properties)
        .map(([name, value]) => `${name}=${value}`)
        .join(", ");

function subscriptionColumns(onChange: () => void): Column<Subscription>[] {
    const t = messages.value.kafka;
    return [
        {
            title: t.topic,
            width: "minmax(120px, 1fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ source }) => <Target target={source.replace("kafka://", "")} />,
        },
        {
            title: t.handler,
            width: "minmax(120px, 1fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ sink }) => <Target target={sink.replace("service://", "")} />,
        },
        {
            title: t.options,
            width: "minmax(0, 2fr)",
            cell: ({ options }) => (
                <span class="muted" title={propertiesText(options)}>
                    {propertiesText(options)}
                </span>
            ),
        },
        {
            title: t.change,
            width: "72px",
            narrow: "60px",
            align: "end",
            cell: ({ id, source }) => (
                <DeleteButton
                    name={source.replace("kafka://", "")}
                    text={t.deleteSubscriptionText}
                    onDelete={() => deleteSubscription(id)}
                    onChange={onChange}
                />
            ),
        },
    ];
}

function clusterColumns(subscriptions: Subscription[], onChange: () => void): Column<KafkaCluster>[] {
    const t = messages.value.kafka;
    const readers = ({ name }: KafkaCluster) => subscriptions.filter((reader) => clusterOf(reader) === name).length;
    return [
        {
            title: t.name,
            width: "minmax(120px, 1fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ name }) => <strong>{name}</strong>,
        },
        {
            title: t.servers,
            width: "minmax(120px, 2fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ properties }) => <span title={propertiesText(properties)}>{properties["bootstrap.servers"]}</span>,
        },
        {
            title: t.subscriptions,
            width: "104px",
            align: "end",
            cell: (cluster) => formatNumber(readers(cluster)),
        },
        {
            title: t.created,
            width: "104px",
            align: "end",
            // Those of the configuration file have no time.
            cell: ({ created_at }) => <Time at={parseTime(created_at) || null} />,
        },
        {
            title: t.change,
            width: "72px",
            narrow: "60px",
            align: "end",
            cell: (cluster) => (
                <DeleteButton
                    name={cluster.name}
                    text={t.deleteClusterText}
                    reason={
                        readers(cluster) > 0
                            ? t.inUse
                            : cluster.info && cluster.info.length > 0
                              ? t.configured
                              : undefined
                    }
                    onDelete={() => deleteKafkaCluster(cluster.name)}
                    onChange={onChange}
                />
            ),
        },
    ];
}

interface DeleteProps {
    name: string;
    text: string;
    /** Why it cannot be deleted. */
    reason?: string;
    onDelete: () => Promise<void>;
    onChange: () => void;
}

function DeleteButton({ name, text, reason, onDelete, onChange }: DeleteProps) {
    const t = messages.value.kafka;
    const ask = async () => {
        if (!(await confirm({ title: t.deleteTitle(name), text, action: t.delete, danger: true }))) return;
        try {
            await onDelete();
            toast(t.deleted(name));
        } catch (error) {
            toastError(error);
        }
        onChange();
    };
    return (
        <span title={reason}>
            <Button
                needs="deploy"
                look="quiet small"
                icon="trash"
                label={`${t.delete}: ${name}`}
                disabled={!!reason}
                onClick={ask}
            />
        </span>
    );
}
