/** Instances of services, which register under a name. Deployments such as `registry://payments` run on them. */
import { rows, sql } from "../lib/api";
import { useResource } from "../lib/resource";
import type { Deployment } from "./deployments";

export interface Instance {
    id: string;
    ip: string;
    port: number;
    region?: string;
    zone?: string;
    /** Each as `name=value`. */
    metadata?: string[];
    registered_at: string;
    /** Seconds since the last heartbeat, by the clock of the server. */
    silence?: number | null;
}

/** Instances send a heartbeat every 10 seconds, so that two are missing. */
const silentAfter = 20;

export const isSilent = ({ silence }: Instance) => (silence ?? 0) > silentAfter;

/**
 * Whether the server keeps silent instances, because most of them are silent and the network is the likelier cause.
 * Otherwise it removes each of them 30 seconds after its last heartbeat.
 */
export const arePreserved = (instances: Instance[]) =>
    instances.length >= 3 && instances.filter(({ silence }) => (silence ?? 0) > 30).length * 2 > instances.length;

/** The name to which an address such as `registry://payments/v1` refers, or null for other addresses. */
export const registeredName = (uri: string) => /^registry:\/\/([^/?#:]+)/.exec(uri)?.[1] ?? null;

/** The address as people write it. Servers add a slash. */
export const addressOfName = (name: string) => `registry://${name}`;

export function listInstances(name: string, signal?: AbortSignal): Promise<Instance[]> {
    return rows<Instance>(
        sql`select id, ip, port, region, zone, metadata, registered_at, date_part('epoch', now()) - date_part('epoch', last_heartbeat_at) as silence from sys_instances where service_id = ${name} order by id`,
        { signal },
    );
}

export function useInstances(name: string) {
    return useResource(`instances:${name}`, (signal) => listInstances(name, signal), { every: 5000 });
}

/** How many instances a name has. */
export interface NameCount {
    name: string;
    instances: number;
    silent: number;
    latest?: string;
}

/** Counts by reading all instances. Never call this on a timer. */
export function countInstances(signal?: AbortSignal): Promise<NameCount[]> {
    return rows<NameCount>(
        sql`select service_id as name, count(*) as instances, sum(case when date_part('epoch', now()) - date_part('epoch', last_heartbeat_at) > ${silentAfter} then 1 else 0 end) as silent, max(registered_at) as latest from sys_instances group by service_id order by service_id`,
        { signal, timeout: 5000 },
    );
}

export const useNames = () => useResource("names", countInstances);

export interface Name extends NameCount {
    deployments: Deployment[];
}

/** All names, also those on which a deployment runs although they have no instance. */
export function withDeployments(counts: NameCount[], deployments: Deployment[]): Name[] {
    const names = new Map<string, Name>(counts.map((count) => [count.name, { ...count, deployments: [] }]));
    for (const deployment of deployments) {
        const name = registeredName(deployment.uri);
        if (name === null) continue;
        const known = names.get(name) ?? { name, instances: 0, silent: 0, deployments: [] };
        known.deployments.push(deployment);
        names.set(name, known);
    }
    return [...names.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
}
