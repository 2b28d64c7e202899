/** Kafka clusters, and subscriptions that send the records of a topic to a handler. */
import type * as api from "../../../api";
import { getJson, nullOn, route, send } from "../lib/api";
import { useResource } from "../lib/resource";

export type KafkaCluster = api.SimpleKafkaClusterResponse;
export type Subscription = api.SubscriptionResponse;

export interface Kafka {
    clusters: KafkaCluster[];
    subscriptions: Subscription[];
}

async function loadKafka(signal: AbortSignal): Promise<Kafka> {
    const [listed, { subscriptions }] = await Promise.all([
        getJson<api.ListKafkaClustersResponse>(route("kafka-clusters"), { signal }).catch(nullOn("missing-grant")),
        getJson<api.ListSubscriptionsResponse>(route("subscriptions"), { signal }),
    ]);
    return { clusters: listed?.clusters ?? [], subscriptions };
}

export function useKafka() {
    return useResource("kafka", loadKafka, { every: 10_000 });
}

export const clusterOf = ({ source }: Subscription) => source.replace("kafka://", "").split("/")[0] ?? "";

export async function createKafkaCluster(name: string, properties: Record<string, string>) {
    await send(route("kafka-clusters"), { method: "POST", body: { name, properties } });
}

export async function deleteKafkaCluster(name: string) {
    await send(route("kafka-clusters", name), { method: "DELETE" });
}

export interface SubscriptionDraft {
    /** The server generates one by default. */
    id: string | undefined;
    cluster: string;
    topic: string;
    service: string;
    handler: string;
    options: Record<string, string>;
}

export async function createSubscription({ id, cluster, topic, service, handler, options }: SubscriptionDraft) {
    const body = { id, source: `kafka://${cluster}/${topic}`, sink: `service://${service}/${handler}`, options };
    await send(route("subscriptions"), { method: "POST", body });
}

export async function deleteSubscription(id: string) {
    await send(route("subscriptions", id), { method: "DELETE" });
}

/** Reads `name=value` lines. Empty lines do not count. Null if a line is neither. */
export function parseProperties(text: string): Record<string, string> | null {
    const lines = text.split("\n").filter((line) => line.trim() !== "");
    const pairs = lines.map((line) => /^\s*([^=\s]+)\s*=\s*(.*?)\s*$/.exec(line));
    if (pairs.includes(null)) return null;
    return Object.fromEntries(pairs.map((pair) => [pair?.[1], pair?.[2]]));
}
