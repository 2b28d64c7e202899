/** Deployments: their registration, their removal, and what still runs on them. */
import type * as api from "../../../api";
import { getJson, nullOn, route, rows, send } from "../lib/api";
import { parseTime } from "../lib/format";
import { invalidate, useResource, whileCheap } from "../lib/resource";
import type { Status } from "./invocations";
import { runnerName } from "./runners";

export type Deployment = api.DeploymentResponse & { uri: string };

/** Whether an address is that of an AWS Lambda function. */
export const isFunction = (address: string) => address.startsWith("arn:");

/** Functions have no version of HTTP, and tunnels always use HTTP/2. */
export const canUseHttp1 = (address: string) => !isFunction(address) && runnerName(address) === null;

/** How attempts are sent. A stream needs the offer of the endpoint, and HTTP/2 unless the operator has decided. */
export function modeOf(deployment: Deployment): "BidiStream" | "RequestResponse" {
    const isAllowed = deployment.stream ?? deployment.stream_http_11 ?? deployment.http_version === "HTTP/2.0";
    return isAllowed && deployment.protocol_type === "BidiStream" ? "BidiStream" : "RequestResponse";
}

/** An address as the server expects it. */
export const addressOf = (address: string) => (isFunction(address) ? { arn: address } : { uri: address });

const toDeployment = ({ uri, arn, ...rest }: api.DeploymentResponse): Deployment => ({
    ...rest,
    uri: uri ?? arn ?? rest.id,
});

/** Stretches the interval for a list of deployments, which has megabytes when they have 60,000 services together. */
export function intervalFor(deployments: { services: unknown[] }[] | undefined, shortest: number): number {
    const services = deployments?.reduce((sum, { services }) => sum + services.length, 0) ?? 0;
    return shortest * Math.max(1, services / 10_000);
}

/** All deployments, the newest first. With `wanted`, a list that has this ID is not loaded again for each new row. */
export function useDeployments(wanted?: string) {
    const load = async (signal: AbortSignal) => {
        const { deployments } = await getJson<api.ListDeploymentsResponse>(route("deployments"), { signal });
        return deployments
            .map(toDeployment)
            .sort((a, b) => (parseTime(b.created_at) ?? 0) - (parseTime(a.created_at) ?? 0));
    };
    return useResource("deployments", load, {
        every: (deployments) => intervalFor(deployments, 10_000),
        isEnough: (deployments) => deployments.some(({ id }) => id === wanted),
    });
}

/** A deployment, or null if there is none with this id. */
export function useDeployment(id: string) {
    const load = (signal: AbortSignal) =>
        getJson<api.DeploymentResponse>(route("deployments", id), { signal }).then(
            toDeployment,
            nullOn("malformed-request", "invalid-argument", "deployment-not-found"),
        );
    return useResource(`deployment:${id}`, load, { every: 10_000 });
}

export type Registration = api.RegisterDeploymentResponse;

export interface RegisterOptions {
    dryRun: boolean;
    /** Replaces the deployment that is registered at the same address. */
    force?: boolean;
    http1?: boolean;
    /** Gives it no invocations until it is promoted or ramped. */
    standby?: boolean;
}

/** Reads the handlers of an endpoint. Stores them unless `dryRun`. */
export async function register(uri: string, { dryRun, force, http1, standby }: RegisterOptions): Promise<Registration> {
    const registration = await getJson<Registration>(route("deployments"), {
        method: "POST",
        body: {
            ...addressOf(uri),
            dry_run: dryRun,
            ...(force && { force, keep_omitted: true }),
            ...(standby && { standby }),
            ...(http1 && canUseHttp1(uri) && { use_http_11: true }),
        },
        timeout: 30_000,
    });
    if (!dryRun) {
        invalidate("deployment");
        invalidate("service");
        invalidate("traffic");
    }
    return registration;
}

/** Without `force`, the server answers 409 as long as the deployment receives or runs invocations. */
export async function remove(id: string, { force }: { force: boolean }) {
    await send(`${route("deployments", id)}${force ? "?force=true" : ""}`, { method: "DELETE" });
    invalidate("traffic");
    invalidate("deployments");
    invalidate("service");
}

/** Invocations that have not completed and are pinned to a deployment, or had their last attempt there. */
export interface Remaining {
    deployment: string;
    status: Status;
    count: number;
    oldest: string;
}

/** Counts by reading the invocations that have not completed. */
export function countRemaining(signal?: AbortSignal): Promise<Remaining[]> {
    return rows<Remaining>(
        "select deployment, status, count(*) as count, min(created_at) as oldest from (select coalesce(pinned_deployment_id, last_attempt_deployment_id) as deployment, status, created_at from sys_invocation where status <> 'completed') where deployment is not null group by deployment, status",
        { signal, timeout: 5000 },
    );
}

export function useRemaining() {
    return useResource("remaining", countRemaining, { every: whileCheap });
}
