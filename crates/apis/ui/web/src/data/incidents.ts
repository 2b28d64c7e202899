/** Stuck and failed invocations, which the server groups by handler and cause. */
import { ApiError, getJson, route } from "../lib/api";
import { useResource } from "../lib/resource";
import type { Deployment } from "./invocations";

export interface Incident {
    /** Null for the further causes of a handler that has too many. */
    id: string | null;
    kind: "stuck" | "failed";
    service: string;
    handler: string;
    /** Null if an operator has paused them. `*` stands for IDs and numbers that differ. */
    cause: string | null;
    error_code: string | null;
    count: number;
    retrying: number;
    paused: number;
    /** When the first one got stuck or failed. */
    since: string;
    /** Where they ran, the most frequent first. */
    deployments: { id: string; current: boolean }[];
    advice: "resume" | "resume-on-latest" | "release" | "start-service" | "restart" | null;
    action: { operation: "resume" | "restart-as-new"; deployment: Deployment } | null;
}

export interface Incidents {
    /** The stuck ones first, then the largest. */
    incidents: Incident[];
    /** The number of groups that are left out. */
    more: number;
    complete: boolean;
}

/** From the memory of the server. Null if it is too old to have them. */
export function useIncidents() {
    const load = async (signal: AbortSignal) => {
        try {
            return await getJson<Incidents>(route("api", "v1", "incidents"), { signal });
        } catch (error) {
            if (error instanceof ApiError && error.status === 404) return null;
            throw error;
        }
    };
    return useResource("incidents", load, { every: (data) => (data === null ? 0 : 3000) });
}
