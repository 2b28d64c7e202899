/** Completions, failures and durations: of a service by handler and deployment, or the sums of all services. */
import type * as api from "../../../api";
import { formatDuration } from "../lib/format";
import type { Narrow } from "../lib/narrow";
import { getJson, nullOn, route } from "../lib/api";
import { useResource } from "../lib/resource";
import type { Release } from "./traffic";

export type Counts = Pick<
    api.PeriodFigures,
    "succeeded" | "failed" | "cancelled" | "failed_attempts" | "p50_ms" | "p99_ms"
>;

/** What was sent to a handler. */
export type Sent = Omit<api.PeriodFigures, keyof Counts | "at">;

export type Total = api.HandlerFigures;
export type History = api.DeploymentFigures;
export type Overall = api.OverallFigures;
export type Figures = Narrow<api.ServiceFigures, { releases: Release[] }>;

const minute = 60_000;
const lengths = { "15m": 15 * minute, "1h": 60 * minute, "6h": 360 * minute, "1d": 1440 * minute };

export type Range = keyof typeof lengths;

/** The shortest first. */
export const ranges = Object.keys(lengths) as Range[];

const margin = 1.5;

/** The shortest range that shows the last activity of a day and a recent release, with some time before them. */
export function fittingRange({ to, period_ms: period, deployments, releases }: Figures): Range {
    const ends = deployments.flatMap(({ periods }) => periods.slice(-1)).map(({ at }) => Date.parse(at) + period);
    if (ends.length === 0) return "1h";
    const release = releases.at(-1);
    const now = Date.parse(to);
    const idle = now - Math.max(...ends);
    // An older release would hide what happens now.
    const sinceRelease = Math.min(release ? now - Date.parse(release.at) : Infinity, lengths["1h"] / margin);
    return ranges.find((range) => lengths[range] >= margin * Math.max(idle + period, sinceRelease)) ?? "1d";
}

/** Null if the service does not exist. An empty `handler` means all. */
export function useFigures(service: string, last: Range, handler = "") {
    const search = new URLSearchParams({ last, ...(handler && { handler }) });
    const url = `${route("api", "v1", "services", service, "figures")}?${search}`;
    const load = (signal: AbortSignal) =>
        getJson<Figures>(url, { signal }).then(splitFailures, nullOn("service-not-found"));
    return useResource(`figures:${url}`, load, { every: 10_000 });
}

/** The figures of all services that the user may see. */
export function useOverall(last: Range) {
    const load = async (signal: AbortSignal) => {
        const overall = await getJson<Overall>(`${route("api", "v1", "figures")}?last=${last}`, { signal });
        takeOutCancelled([overall.total, ...overall.services, ...overall.periods]);
        return overall;
    };
    return useResource(`overall:${last}`, load, { every: 10_000 });
}

function splitFailures(figures: Figures): Figures {
    takeOutCancelled([...figures.totals, ...figures.deployments.flatMap((history) => history.periods)]);
    return figures;
}

/** The server counts cancellations and kills among `failed`. In the UI, `failed` has only the other failures. */
function takeOutCancelled(all: Counts[]) {
    for (const counts of all) counts.failed -= counts.cancelled;
}

/** The sums of all deployments for each handler that had an attempt, the most bytes first. */
export function sentByHandler(totals: Total[]): (Sent & { handler: string })[] {
    const handlers = new Set(totals.filter(({ attempts }) => attempts).map(({ handler }) => handler));
    const rows = [...handlers].map((handler) => {
        const values = (name: keyof Sent) => totals.flatMap((total) => (total.handler === handler ? total[name] : []));
        const sum = (name: keyof Sent) => values(name).reduce((sum, value) => sum + value, 0);
        return {
            handler,
            attempts: sum("attempts"),
            replays: sum("replays"),
            sent_bytes: sum("sent_bytes"),
            state_bytes: sum("state_bytes"),
            replayed_bytes: sum("replayed_bytes"),
            largest_journal_bytes: Math.max(...values("largest_journal_bytes")),
        };
    });
    return rows.sort((a, b) => b.sent_bytes - a.sent_bytes);
}

/** The server knows the shortest and the longest duration, and estimates those between them. */
export function formatQuantile(ms: number, { succeeded, failed, cancelled }: Counts): string {
    const isExact = succeeded + failed + cancelled <= 2;
    return isExact ? formatDuration(ms) : `≈ ${formatDuration(ms)}`;
}

export interface Point {
    at: number;
    value: number;
}

/**
 * One measure over time, as lines. In a period without data, a count is zero and a latency has a gap.
 *
 * The period that contains `now` is not over. Its count is a point of its own, because a line to it would look like a drop.
 */
export function linesOf(
    { periods }: Pick<History, "periods">,
    measure: keyof Counts,
    periodMs: number,
    now = Infinity,
): Point[][] {
    const isCount = measure !== "p50_ms" && measure !== "p99_ms";
    const lines: Point[][] = [];
    for (const period of periods) {
        const [at, value] = [Date.parse(period.at), period[measure]];
        if (value === null) continue;
        const line = lines.at(-1);
        const next = (line?.at(-1)?.at ?? 0) + periodMs;
        if (isCount && at + periodMs > now) lines.push([{ at, value }]);
        else if (line && at <= next) line.push({ at, value });
        else if (line && isCount) line.push({ at: next, value: 0 }, { at: at - periodMs, value: 0 }, { at, value });
        else lines.push([{ at, value }]);
    }
    const last = lines.findLast(([first]) => first && first.at + periodMs <= now);
    const end = (last?.at(-1)?.at ?? Infinity) + periodMs;
    // Calls that have stopped are a drop to zero.
    if (isCount && Number.isFinite(now) && end + periodMs <= now) last?.push({ at: end, value: 0 });
    return lines;
}
