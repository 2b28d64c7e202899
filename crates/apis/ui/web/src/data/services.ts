/** Services in their latest revision, and their settings. */
import type * as api from "../../../api";
import { getJson, nullOn, route } from "../lib/api";
import { invalidate, useResource } from "../lib/resource";
import { getListed } from "./invocations";

export type Handler = api.HandlerMetadata;
export type RetryPolicy = api.ServiceRetryPolicyMetadata;
export type Service = api.ServiceMetadata;

/** What an operator can change. Durations are texts such as `2 days`. */
export type Settings = Pick<
    Service,
    | "public"
    | "idempotency_retention"
    | "workflow_completion_retention"
    | "journal_retention"
    | "inactivity_timeout"
    | "abort_timeout"
    | "state_retention"
    | "state_size_limit"
>;

/** `tenant-2` comes before `tenant-10`. */
const order = new Intl.Collator("en", { numeric: true });

export function useServices() {
    const load = async (signal: AbortSignal) => {
        const { services } = await getJson<api.ListServicesResponse>(route("services"), { signal });
        return services.sort((a, b) => order.compare(a.name, b.name));
    };
    return useResource("services", load, { every: 10_000 });
}

/** A service, or null if there is none with this name. */
export function useService(name: string) {
    const load = (signal: AbortSignal) =>
        getJson<Service>(route("services", name), { signal }).catch(nullOn("service-not-found"));
    return useResource(`service:${name}`, load, { every: 10_000 });
}

/** The handler of a workflow that runs once for each key. The others are its signals and queries. */
export const runHandlerOf = (service: Service | null | undefined) =>
    service?.handlers.find(({ ty }) => ty === "Workflow")?.name;

export async function changeSettings(name: string, changes: Partial<Settings>) {
    await getJson<Service>(route("services", name), { method: "PATCH", body: changes });
    invalidate("service");
}

/** Counts of all services by status, or null while a partition is missing. The server has them in memory. */
export function useCounts() {
    const load = async (signal: AbortSignal) => {
        const summary = await getListed({ limit: 1 }, signal);
        return { counts: summary.complete ? summary.counts : null };
    };
    return useResource("counts", load, { every: 5000 });
}
