/** Stuck and failed invocations, which the server groups by handler and cause. */
import type * as api from "../../../api";
import { getJson, nullOn, route } from "../lib/api";
import type { Narrow } from "../lib/narrow";
import { useResource } from "../lib/resource";
import type { Deployment } from "./invocations";

export type Incident = Narrow<
    api.Incident,
    { action: { operation: "resume" | "repair"; deployment: Deployment; check?: boolean } | null }
>;
export type Incidents = Narrow<api.Incidents, { incidents: Incident[] }>;

const maxIncidents = 100;

/** From the memory of the server. */
export function useIncidents() {
    const url = `${route("api", "v1", "incidents")}?limit=${maxIncidents}`;
    const load = (signal: AbortSignal) => getJson<Incidents>(url, { signal });
    return useResource("incidents", load, { every: 3000 });
}

/** Null if the token covers only a part of the cluster, or if the node has 0.8.0, which lacks the route. */
export function useIncidentHandler() {
    const url = route("api", "v1", "incidents", "handler");
    const load = (signal: AbortSignal) =>
        getJson<api.IncidentHandlerResponse>(url, { signal }).catch(nullOn("missing-grant", "unknown-route"));
    return useResource("incident-handler", load, { every: (data) => (data === null ? 0 : 10_000) });
}
