/** Completions, failures and durations of a service, by handler and deployment. */
import { ApiError, getJson, route } from "../lib/api";
import { useResource } from "../lib/resource";
import type { Release } from "./traffic";

export interface Counts {
    succeeded: number;
    failed: number;
    failed_attempts: number;
    p50_ms: number | null;
    p99_ms: number | null;
}

export interface Total extends Counts {
    handler: string;
    /** Null for invocations that ended before an attempt. */
    deployment: string | null;
}

export interface History {
    deployment: string | null;
    /** The oldest first. Those in which nothing happened are left out. */
    periods: (Counts & { at: string })[];
}

export interface Figures {
    from: string;
    to: string;
    period_ms: number;
    /** False if the part of a node is missing. */
    complete: boolean;
    totals: Total[];
    deployments: History[];
    releases: Release[];
}

export type Range = "1d" | "1h";

/** Null if the server is too old to have them. An empty `handler` means all. */
export function useFigures(service: string, last: Range, handler = "") {
    const search = new URLSearchParams({ last, ...(handler && { handler }) });
    const url = `${route("api", "v1", "services", service, "figures")}?${search}`;
    const load = async (signal: AbortSignal) => {
        try {
            return await getJson<Figures>(url, { signal });
        } catch (error) {
            if (error instanceof ApiError && error.status === 404) return null;
            throw error;
        }
    };
    return useResource(`figures:${url}`, load, { every: 10_000 });
}

export interface Point {
    at: number;
    value: number;
}

/** One measure over time, as lines. In a period without data, a count is zero and a latency has a gap. */
export function linesOf({ periods }: History, measure: keyof Counts, periodMs: number): Point[][] {
    const isCount = measure !== "p50_ms" && measure !== "p99_ms";
    const lines: Point[][] = [];
    for (const period of periods) {
        const [at, value] = [Date.parse(period.at), period[measure]];
        if (value === null) continue;
        const line = lines.at(-1);
        const next = (line?.at(-1)?.at ?? 0) + periodMs;
        if (line && at <= next) line.push({ at, value });
        else if (line && isCount) line.push({ at: next, value: 0 }, { at: at - periodMs, value: 0 }, { at, value });
        else lines.push([{ at, value }]);
    }
    return lines;
}
