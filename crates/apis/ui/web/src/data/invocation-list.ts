/**
 * A list of invocations, newest first, with more on demand.
 *
 * The server keeps the newest invocations of each status in memory. A filter of several statuses merges
 * their lists: rows older than the oldest loaded row of an unfinished list wait until that list has
 * caught up, so that no row appears above one that was shown before.
 */
import { useEffect, useMemo, useState } from "preact/hooks";
import { TimedOut } from "../lib/api";
import { type Period, isBounded, startOf } from "../lib/period";
import { type Resource, beforeNextTry, pause, useResource } from "../lib/resource";
import {
    type Action,
    type Count,
    type Status,
    type Summary,
    actionsFor,
    createdAt,
    getSummary,
    newestFirst,
} from "./invocations";
import { type Criteria, countMatches, findNewest } from "./search";
import { useCounts } from "./services";
import { isLimited } from "./session";

export type Filter = "all" | "active" | "attention" | "failing" | "paused" | "scheduled" | "succeeded" | "failed";

const statuses: Record<Exclude<Filter, "all" | "succeeded" | "failed">, Status[]> = {
    active: ["pending", "ready", "running", "backing-off", "suspended"],
    attention: ["backing-off", "paused"],
    failing: ["backing-off"],
    paused: ["paused"],
    scheduled: ["scheduled"],
};

export interface Selection extends Period {
    filter: Filter;
    /** A key, an idempotency key, the value of a label, or `name=value`. */
    name: string;
    deployment: string;
    incident: string;
    service: string;
    handler: string;
    key: string;
    scope: string;
    /** Leaves out the invocations that a handler has called or sent. */
    hidesNested: boolean;
    /** The handler that has made the calls, as `Service/handler`. */
    caller: string;
    /** Selects what the figures count: calls that have ended since this time, and no cancellation as a failure. */
    endedSince: number;
}

export const isByResult = (filter: Filter) => filter === "succeeded" || filter === "failed";

/** Undefined if the filter allows all. */
export function statusesOf(filter: Filter): Status[] | undefined {
    if (filter === "all") return undefined;
    return isByResult(filter) ? ["completed"] : statuses[filter];
}

/** The search for a selection. It lacks the conditions that only SQL has. */
export function criteriaOf({
    filter,
    hidesNested: _nested,
    caller: _caller,
    endedSince: _ended,
    ...rest
}: Selection): Criteria {
    return { ...rest, statuses: isByResult(filter) ? [filter] : statusesOf(filter) };
}

/** The part of a selection to which an action applies. Null if there is none. */
export function criteriaFor(selection: Selection, action: Action): Criteria | null {
    const { filter, hidesNested, caller, endedSince, ...rest } = selection;
    // The server would include the hidden ones.
    if (hidesNested || caller || endedSince) return null;
    // A repair also restarts callers, so its plan cannot be narrowed to the listed range of time.
    if (action === "repair") return filter === "failed" && !isBounded(rest) ? { ...rest, statuses: [filter] } : null;
    if (isByResult(filter)) return null;
    const all = [...statuses.active, ...statuses.paused, ...statuses.scheduled];
    const wanted = (filter === "all" ? all : statuses[filter]).filter((status) => actionsFor(status).includes(action));
    return wanted.length === 0 ? null : { ...rest, statuses: wanted.length === all.length ? ["unfinished"] : wanted };
}

/** The loaded rows of one status, or of all. */
export interface Part {
    status: Status | undefined;
    rows: Summary[];
    next: string | null;
    /** A partition is missing in one of the pages that were loaded by scrolling. */
    hasGaps?: boolean;
    /** How many rows the server has counted. Undefined once the list has reached the beginning of its time. */
    count?: number;
}

interface Found {
    /** How many there are. Undefined if nothing counts them. */
    total?: number;
    parts: Part[];
    /** From the server's memory, so that a timer may refresh it. */
    isLive: boolean;
    /** A search has further matches. */
    isPartial?: boolean;
    /** The leaders have counted everything. */
    complete: boolean;
}

const pageSize = 100;
/** How many invocations can be changed together. */
const maxLoaded = 10_000;
const searchLimit = 500;

async function load(selection: Selection, seconds: number, signal: AbortSignal): Promise<Found> {
    const { filter, name, deployment, incident, service, key, scope, until } = selection;
    const since = startOf(selection);
    const listed = statusesOf(filter);
    if (isByResult(filter) || name || key || scope || deployment || incident || until) {
        const criteria = criteriaOf(selection);
        const { rows, count, isPartial } = await findNewest(criteria, searchLimit, { signal, timeout: seconds * 1000 });
        const parts = [{ status: undefined, rows, next: null }];
        return { total: count ?? undefined, parts, isPartial, isLive: false, complete: true };
    }
    const wanted = listed ?? [undefined];
    const pages = await Promise.all(wanted.map((status) => getSummary({ service, status, limit: pageSize }, signal)));
    const parts = pages.map((page, index) =>
        cut(
            {
                status: wanted[index],
                rows: page.latest,
                next: page.next,
                count: countIn(page.counts, [wanted[index]], service),
            },
            since,
        ),
    );
    const total = since > 0 ? undefined : countIn(pages[0]?.counts ?? [], wanted, service);
    return { total, parts, isLive: true, complete: pages.every((page) => page.complete) };
}

function countIn(counts: Count[], wanted: (Status | undefined)[], service: string): number {
    const matches = (row: Count) =>
        (!service || row.service === service) && (wanted[0] === undefined || wanted.includes(row.status));
    return counts.filter(matches).reduce((sum, row) => sum + row.count, 0);
}

/** Leaves out older rows, which end the list. */
function cut(part: Part, since: number): Part {
    const rows = part.rows.filter((row) => createdAt(row) >= since);
    return rows.length < part.rows.length ? { ...part, rows, next: null, count: undefined } : part;
}

/** Joins the parts. Returns the rows in order, and the part that holds back further rows. */
export function merge(parts: Part[]): { rows: Summary[]; behind: Part | null } {
    const unfinished = parts.filter((part) => part.next !== null);
    const behind = unfinished.reduce<Part | null>(
        (most, part) => (most && endOf(most) >= endOf(part) ? most : part),
        null,
    );
    const limit = behind ? endOf(behind) : 0;
    const rows = new Map<string, Summary>();
    for (const row of parts.flatMap((part) => part.rows)) {
        if (createdAt(row) >= limit && !rows.has(row.id)) rows.set(row.id, row);
    }
    return { rows: [...rows.values()].sort(newestFirst), behind };
}

/**
 * Adds the pages that were loaded by scrolling to the ones that are refreshed.
 *
 * Rows within the time of a refreshed page that it does not contain have left the status, if it is `complete`.
 */
export function extend(parts: Part[], older: Part[], complete = true): Part[] {
    return parts.map((part) => {
        const more = older.find((candidate) => candidate.status === part.status);
        if (!more || (complete && part.next === null)) return part;
        const end = complete ? endOf(part) : Number.POSITIVE_INFINITY;
        return { ...more, rows: [...part.rows, ...more.rows.filter((row) => createdAt(row) <= end)] };
    });
}

/** When the last row of a page was created. Later pages have older rows. */
function endOf({ rows }: Part): number {
    const last = rows.at(-1);
    return last ? createdAt(last) : 0;
}

const append = (part: Part, page: Part): Part => ({ ...page, rows: [...part.rows, ...page.rows] });

/**
 * Milliseconds to wait for partitions that are missing in a page, such as after a failover. The gap would stay in the
 * list. Pages wait together, so that a partition that stays away does not delay each of them.
 */
const maxWait = 10_000;
const interval = 500;
let waited = 0;

async function nextPage(part: Part, selection: Selection, signal: AbortSignal): Promise<Part> {
    const { service } = selection;
    const since = startOf(selection);
    for (;;) {
        try {
            const query = { service, status: part.status, before: part.next, limit: pageSize };
            const page = await getSummary(query, signal);
            if (page.complete) waited = 0;
            if (page.complete || waited >= maxWait) {
                const hasGaps = part.hasGaps || !page.complete;
                return append(part, cut({ ...part, rows: page.latest, next: page.next, hasGaps }, since));
            }
            waited += interval;
            await pause(interval);
        } catch (error) {
            await beforeNextTry(error, signal);
        }
    }
}

/** Pages loaded by scrolling, for the way back from an invocation. */
const visited = new Map<string, { at: number; parts: Part[] }>();
const maxAge = 120_000;

function partsBefore(key: string): Part[] {
    const found = visited.get(key);
    return found && Date.now() - found.at < maxAge ? found.parts : [];
}

export interface InvocationList {
    resource: Resource<Found>;
    rows: Summary[] | undefined;
    hasMore: boolean;
    hasGaps: boolean;
    /** The rows are all that matched when they were read. */
    isWhole: boolean;
    /** The list has ended before all counted rows, because the server remembers only the newest. */
    endsEarly: boolean;
    loadMore: () => void;
    /** Loads the rows that scrolling would load, up to a limit, and returns all. */
    loadAll: () => Promise<Summary[]>;
    /** Set when a search ended before it had read everything. */
    timedOut: number | null;
    keepLooking: () => void;
}

/** Loads nothing unless `isWanted`. */
export function useInvocationList(selection: Selection, isWanted: boolean): InvocationList {
    const key = JSON.stringify(selection);
    const [seconds, setSeconds] = useState(3);
    const [older, setOlder] = useState<Part[]>(partsBefore(key));
    const resource = useResource(isWanted ? `invocations:${key}` : null, (signal) => load(selection, seconds, signal), {
        every: (data) => (data?.isLive ? 5000 : 0),
    });
    const { data, error } = resource;
    useEffect(() => {
        setOlder(partsBefore(key));
        setSeconds(3);
    }, [key]);
    useEffect(() => {
        if (seconds > 3) resource.reload();
    }, [seconds]);
    // The page is drawn more often than its rows change, such as on each key press.
    const loaded = useMemo(() => (data ? extend(data.parts, older, data.complete) : []), [data, older]);
    const merged = useMemo(() => merge(loaded), [loaded]);
    const { rows, behind } = merged;
    const visit = useMemo(() => ({ loading: false, leaving: new AbortController() }), [key]);
    useEffect(() => () => visit.leaving.abort(), [visit]);
    const loadUntil = async (isEnough: (rows: Summary[]) => boolean) => {
        const { signal } = visit.leaving;
        let parts = loaded;
        let joined = merged;
        visit.loading = true;
        try {
            while (joined.behind && !isEnough(joined.rows)) {
                const longer = await nextPage(joined.behind, selection, signal);
                parts = parts.map((part) => (part.status === longer.status ? longer : part));
                joined = merge(parts);
            }
        } catch (error) {
            if (!signal.aborted) throw error;
        } finally {
            visit.loading = false;
        }
        visited.set(key, { at: Date.now(), parts });
        if (!signal.aborted) setOlder(parts);
        return joined.rows;
    };
    const loadMore = async () => {
        if (!behind || visit.loading) return;
        await loadUntil((found) => found.length > (rows?.length ?? 0));
    };
    const loadAll = () => loadUntil((found) => found.length >= maxLoaded);
    const hasGaps = loaded.some((part) => part.hasGaps);
    const endsEarly = loaded.some(({ rows, next, count = 0 }) => next === null && rows.length < count);
    const lacksRows = behind !== null || hasGaps || endsEarly || data?.isPartial;
    return {
        resource,
        rows: data && rows,
        hasMore: behind !== null,
        hasGaps,
        isWhole: data?.complete === true && !lacksRows,
        endsEarly,
        loadMore,
        loadAll,
        timedOut: error instanceof TimedOut && error.isChosen ? seconds : null,
        keepLooking: () => setSeconds(seconds * 5),
    };
}

/** Counting by result reads all invocations, which a timer may do only while they are few. */
const maxCountedByResult = 5000;

/**
 * Returns a function that counts the invocations of each filter, or returns undefined.
 *
 * The server has counts by service and status in memory. Most others are known only for the list that is shown.
 */
export function useFilterCounts(
    selection: Selection,
    listed: number | undefined,
): (filter: Filter) => number | undefined {
    const { filter: shown, service, ...others } = selection;
    const all = useCounts().data?.counts;
    const counts = Object.values(others).some(Boolean) ? null : all;
    // For a tenant, a search also finds nested calls, which the counts by status leave out.
    const areFew = !isLimited() && counts && countIn(counts, [undefined], "") <= maxCountedByResult;
    const { data: failed } = useResource(
        areFew ? `failed:${service}` : null,
        async (signal) => (await countMatches({ service, statuses: ["failed"] }, signal)).count,
        { every: 5000 },
    );
    return (filter) => {
        if (counts && !isByResult(filter))
            return countIn(counts, filter === "all" ? [undefined] : statuses[filter], service);
        if (filter === shown) return listed;
        if (!counts || failed === undefined) return undefined;
        return filter === "failed" ? failed : Math.max(countIn(counts, ["completed"], service) - failed, 0);
    };
}
