/** Services in their latest revision, and their settings. */
import { ApiError, getJson, route } from "../lib/api";
import { invalidate, useResource } from "../lib/resource";
import { countInvocations, getSummary } from "./invocations";

export interface Handler {
    name: string;
    ty?: "Exclusive" | "Shared" | "Workflow";
    documentation?: string;
    public: boolean;
    /** Overrides that of the service. */
    enable_lazy_state?: boolean | null;
    input_description: string;
    output_description: string;
    input_json_schema?: unknown;
    output_json_schema?: unknown;
}

export interface RetryPolicy {
    initial_interval: string;
    exponentiation_factor: number;
    max_attempts: number | null;
    max_interval: string;
    on_max_attempts: "Pause" | "Kill";
}

export interface Service {
    name: string;
    ty: "Service" | "VirtualObject" | "Workflow";
    handlers: Handler[];
    documentation?: string;
    deployment_id: string;
    revision: number;
    public: boolean;
    idempotency_retention: string;
    workflow_completion_retention?: string;
    journal_retention?: string;
    inactivity_timeout: string;
    abort_timeout: string;
    /** For virtual objects; missing if unlimited. */
    state_retention?: string;
    state_size_limit?: number;
    enable_lazy_state: boolean;
    retry_policy: RetryPolicy;
}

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
        const { services } = await getJson<{ services: Service[] }>(route("services"), { signal });
        return services.sort((a, b) => order.compare(a.name, b.name));
    };
    return useResource("services", load, { every: 10_000 });
}

/** A service, or null if there is none with this name. */
export function useService(name: string) {
    const load = async (signal: AbortSignal) => {
        try {
            return await getJson<Service>(route("services", name), { signal });
        } catch (error) {
            if (error instanceof ApiError && error.status === 404) return null;
            throw error;
        }
    };
    return useResource(`service:${name}`, load, { every: 10_000 });
}

export async function changeSettings(name: string, changes: Partial<Settings>) {
    await getJson<Service>(route("services", name), { method: "PATCH", body: changes });
    invalidate("service");
}

/** Counts of all services by status, or null while a partition is missing. From memory, or read once from an older server. */
export function useCounts() {
    const load = async (signal: AbortSignal) => {
        const summary = await getSummary({ limit: 1 }, signal);
        if (summary) return { counts: summary.complete ? summary.counts : null, isLive: true };
        return { counts: await countInvocations(signal), isLive: false };
    };
    return useResource("counts", load, { every: (data) => (data?.isLive === false ? 0 : 5000) });
}
