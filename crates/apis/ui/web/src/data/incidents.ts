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

/** From the memory of the server. Null if it is too old to have them. */
export function useIncidents() {
    const load = (signal: AbortSignal) =>
        getJson<Incidents>(route("api", "v1", "incidents"), { signal }).catch(nullOn("unknown-route"));
    return useResource("incidents", load, { every: (data) => (data === null ? 0 : 3000) });
}
