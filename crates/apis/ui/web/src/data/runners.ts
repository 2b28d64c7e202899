/** Runners, which are processes that connect to the cluster. Deployments such as `connect://render-v1` run on them. */
import type * as api from "../../../api";
import { getJson, route } from "../lib/api";
import { useResource } from "../lib/resource";
import { quoted } from "../lib/shell";

export type Runner = api.Runner;

/** The name to which an address such as `connect://render-v1` refers, or null for other addresses. */
export const runnerName = (uri: string) => /^\s*connect:\/\/([\w.-]+)(?:[:/]|\s*$)/i.exec(uri)?.[1] ?? null;

export const startCommand = (name: string) => `abide run --connect ${quoted(name)} -- node app.js`;

/** From the memory of the nodes. */
export function useRunners() {
    const load = (signal: AbortSignal) => getJson<api.RunnerNames>(route("api", "v1", "runners"), { signal });
    return useResource("runners", load, { every: 5000 });
}
