/** What needs each deployment, and the removal of those that nothing needs. */
import type * as api from "../../../api";
import { getJson, route } from "../lib/api";
import { invalidate, useResource, whileCheap } from "../lib/resource";

export type NeededBy = api.NeededBy;
export type PrunePlan = api.PrunePlan;

const timeout = 90_000;

/** The needs by deployment. An entry is missing if the token covers only a part of it. */
export function useNeeds() {
    const load = async (signal: AbortSignal) => {
        const url = route("api", "v1", "deployments", "needs");
        const listed = await getJson<api.ListNeedsResponse>(url, { signal, timeout });
        return new Map(listed.deployments.map(({ id, needed_by }) => [id, needed_by]));
    };
    return useResource("needs", load, { every: whileCheap });
}

/** Whether work will run on the deployment because the current one lacks its handler. */
export const isFallback = ({ waiting, schedules, subscriptions }: NeededBy) =>
    waiting + schedules.length + subscriptions.length > 0;

export const planPrune = () => getJson<PrunePlan>(route("api", "v1", "deployments", "prune"), { timeout });

/** Removes the deployments of a plan, except those that have become needed. */
export async function prune(plan: PrunePlan): Promise<api.PruneResponse> {
    const body: api.PruneRequest = { deployment_ids: plan.deployments.map(({ id }) => id) };
    const url = route("api", "v1", "deployments", "prune");
    const response = await getJson<api.PruneResponse>(url, { method: "POST", body, timeout });
    for (const key of ["traffic", "deployments"]) invalidate(key);
    return response;
}
