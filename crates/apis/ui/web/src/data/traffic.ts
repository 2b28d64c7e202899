/** Which deployments get new invocations: promotions, rollbacks and ramps. Start at [`useTraffic`]. */
import type * as api from "../../../api";
import type { Narrow } from "../lib/narrow";
import { getJson, route } from "../lib/api";
import { invalidate, useResource } from "../lib/resource";
import { intervalFor } from "./deployments";

/** The invocations of `Service/handler` on both sides of a ramp. */
export type RampHandler = api.RampHandler;
export type Ramp = api.Ramp;

/** The traffic of one deployment. */
export type Share = api.DeploymentTraffic;
export type Release = Narrow<api.Release, { kind: "registered" | "promoted" | "ramp-started" | "rolled-back" }>;

/** Both lists have the oldest first. */
export type Traffic = Narrow<api.Traffic, { releases: Release[] }>;

export function getTraffic(signal?: AbortSignal): Promise<Traffic> {
    return getJson<Traffic>(route("api", "v1", "traffic"), { signal });
}

export function useTraffic() {
    return useResource("traffic", getTraffic, {
        every: (traffic) =>
            intervalFor(traffic?.deployments, traffic?.deployments.some(({ ramp }) => ramp) ? 1000 : 5000),
    });
}

/** 100 promotes a deployment, and 0 rolls it back. */
export type TrafficChange = { percent: 0 | 100 } | { steps: number[]; every: string; min_invocations?: number };

export async function changeTraffic(id: string, body: TrafficChange) {
    await getJson<Share>(route("api", "v1", "deployments", id, "traffic"), { method: "PUT", body });
    for (const key of ["traffic", "service", "deployment", "figures"]) invalidate(key);
}

export const shareOf = (traffic: Traffic | null | undefined, id: string) =>
    traffic?.deployments.find((share) => share.id === id);

export const hasTraffic = (share: Share) => share.services.some(({ percent }) => percent > 0);

export const hasAllTraffic = (share: Share) => share.services.every(({ percent }) => percent === 100);

/** The other deployments that have one of its services, the newest first. */
export function alternativesTo(share: Share, traffic: Traffic): Share[] {
    const names = new Set(share.services.map(({ name }) => name));
    const isRelated = (other: Share) => other.id !== share.id && other.services.some(({ name }) => names.has(name));
    return traffic.deployments.filter(isRelated).reverse();
}

/** Whether a rollback would take invocations away from a deployment. */
export function canRollBack(share: Share, traffic: Traffic): boolean {
    if (share.state === "candidate") return true;
    // During a ramp, the rollback belongs to the candidate.
    const isAlone = share.services.some(({ percent }) => percent === 100);
    return share.state === "current" && isAlone && rollbackTargets(share, traffic).length > 0;
}

/** The addresses that receive new invocations after a rollback: for each service, its latest other revision in use. */
export function rollbackTargets(share: Share, traffic: Traffic): string[] {
    const others = alternativesTo(share, traffic).filter(({ state }) => state === "previous" || state === "current");
    const addresses = share.services.flatMap(({ name }) => {
        const revisionOf = (other: Share) => other.services.find((service) => service.name === name)?.revision ?? 0;
        const revisions = others.map(revisionOf);
        const latest = Math.max(1, ...revisions);
        return others[revisions.indexOf(latest)]?.address ?? [];
    });
    return [...new Set(addresses)];
}

/** Reads `5, 25, 100`. Null unless the percentages ascend within 1 to 100. */
export function parseSteps(text: string): number[] | null {
    const steps = (text.match(/[^\s,，%]+/g) ?? []).map((part) => (/^\d+$/.test(part) ? Number(part) : Number.NaN));
    const isValid = steps.length > 0 && steps.every((step, at) => step > (steps[at - 1] ?? 0) && step <= 100);
    return isValid ? steps : null;
}
