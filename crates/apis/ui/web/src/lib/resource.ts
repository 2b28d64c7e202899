/**
 * Data of a view: loaded, refreshed, aborted, and kept for the way back.
 *
 * `useResource("services", load, { every: 5000 })` shares its result with every component that uses the
 * same key. The last result stays while the next one loads, and after an error.
 */
import { type Signal, signal } from "@preact/signals";
import { useCallback, useEffect, useMemo } from "preact/hooks";
import { ApiError, NoResponse, TimedOut, isTemporary } from "./api";
import { silentSince } from "./connection";

/**
 * Whether data is true now. Only a `current` figure may be shown without its age. `late` data is meant to be refreshed,
 * but its last request has failed or is overdue. A `snapshot` is not refreshed.
 */
export type Freshness = "current" | "late" | "snapshot";

export interface State<T> {
    data: T | undefined;
    /** When `data` was loaded. */
    at: number;
    freshness: Freshness;
    error: Error | null;
    /** Whether a request is in progress that was not started by the timer. */
    loading: boolean;
}

/** Milliseconds between the end of one request and the next; 0 loads once. `took` is the duration of the last one. */
type Interval<T> = number | ((data: T | undefined, took: number) => number);

/** The interval for a request whose cost grows with the data. It is repeated only while that is cheap. */
export const whileCheap = (_data: unknown, took: number): number => (took < 500 ? Math.max(3000, 20 * took) : 0);

/** Milliseconds after which a refresh is overdue. */
const patience = 5000;

const initial: State<never> = { data: undefined, at: 0, freshness: "snapshot", error: null, loading: false };

interface Entry<T> {
    state: Signal<State<T>>;
    users: number;
    load: (signal: AbortSignal) => Promise<T>;
    every: Interval<T>;
    running: AbortController | null;
    timer?: ReturnType<typeof setTimeout>;
    expiry?: ReturnType<typeof setTimeout>;
}

const maxEntries = 60;
const entries = new Map<string, Entry<unknown>>();

function entryOf<T>(key: string, load: Entry<T>["load"]): Entry<T> {
    let entry = entries.get(key) as Entry<T> | undefined;
    if (!entry) {
        const state = signal<State<T>>({ ...initial, loading: true });
        entry = { state, users: 0, load, every: 0, running: null };
    }
    // The most recently used one is last.
    entries.delete(key);
    entries.set(key, entry as Entry<unknown>);
    for (const [old, { users }] of entries) {
        if (entries.size <= maxEntries) break;
        if (users === 0) entries.delete(old);
    }
    return entry;
}

/** Milliseconds until another try can succeed, or null. A node that does not respond is handled by `connection.ts`. */
function retryAfter(error: Error): number | null {
    if (error instanceof TimedOut) return error.isChosen ? null : 3000;
    if (!(error instanceof ApiError)) return null;
    return error.retryAfter ?? (isTemporary(error) ? 3000 : null);
}

/** Waits until a failed request can succeed. Throws its error if it never will, or if `signal` is aborted. */
export async function beforeNextTry(error: unknown, signal: AbortSignal) {
    const wait = error instanceof NoResponse ? 1000 : retryAfter(error as Error);
    if (wait === null || signal.aborted) throw error;
    await pause(wait);
    signal.throwIfAborted();
}

const maxTries = 30;

/** Repeats a request while the server is busy or has no leader. `signal` ends the repetitions. */
export async function persistently<T>(request: () => Promise<T>, signal: AbortSignal): Promise<T> {
    for (let tries = 1; ; tries++) {
        try {
            return await request();
        } catch (error) {
            const isBusy = error instanceof ApiError && isTemporary(error);
            if (!isBusy || tries === maxTries) throw error;
            await pause(error.retryAfter ?? 1000);
            signal.throwIfAborted();
        }
    }
}

export const pause = (milliseconds: number) => new Promise((resolve) => setTimeout(resolve, milliseconds));

async function run<T>(entry: Entry<T>, { isRefresh = false } = {}) {
    clearTimeout(entry.timer);
    entry.running?.abort();
    const controller = new AbortController();
    entry.running = controller;
    const { state } = entry;
    if (!isRefresh) state.value = { ...state.peek(), loading: true };
    const start = Date.now();
    const intervalFor = (data: T | undefined) =>
        typeof entry.every === "number" ? entry.every : entry.every(data, Date.now() - start);
    let asked: number | null = null;
    let isDenied = false;
    try {
        const data = await entry.load(controller.signal);
        if (controller.signal.aborted) return;
        show(entry, data, intervalFor(data));
    } catch (error) {
        if (controller.signal.aborted) return;
        state.value = { ...state.peek(), freshness: "late", error: error as Error, loading: false };
        asked = retryAfter(error as Error);
        // The server records each refusal.
        isDenied = error instanceof ApiError && error.status === 403;
    }
    entry.running = null;
    const interval = intervalFor(state.peek().data);
    const wait = asked === null ? interval : Math.max(asked, interval, 1000);
    if (wait > 0 && entry.users > 0 && !isDenied) entry.timer = setTimeout(() => refresh(entry), wait);
}

function show<T>(entry: Entry<T>, data: T, interval: number) {
    const { state } = entry;
    const freshness = interval > 0 ? "current" : "snapshot";
    state.value = { data, at: Date.now(), freshness, error: null, loading: false };
    clearTimeout(entry.expiry);
    if (freshness === "snapshot") return;
    entry.expiry = setTimeout(() => (state.value = { ...state.peek(), freshness: "late" }), interval + patience);
}

function refresh<T>(entry: Entry<T>) {
    if (document.hidden) {
        document.addEventListener("visibilitychange", () => entry.users > 0 && refresh(entry), { once: true });
    } else {
        run(entry, { isRefresh: true });
    }
}

export interface Resource<T> extends State<T> {
    reload: () => void;
}

export interface ResourceOptions<T> {
    every?: Interval<T>;
    /** Whether the data that other components show is enough for this one, which then mounts without a request. */
    isEnough?: (data: T) => boolean;
}

export function useResource<T>(
    key: string | null,
    load: (signal: AbortSignal) => Promise<T>,
    { every = 0, isEnough }: ResourceOptions<T> = {},
): Resource<T> {
    const entry = useMemo(() => (key === null ? null : entryOf(key, load)), [key]);
    if (entry) {
        entry.load = load;
        entry.every = every;
    }
    useEffect(() => {
        if (!entry) return;
        const again = () => run(entry);
        const { data } = entry.state.peek();
        const isShared = entry.users > 0 && data !== undefined && isEnough?.(data);
        entry.users += 1;
        if (!entry.running && !isShared) run(entry);
        addEventListener("reconnected", again);
        return () => {
            removeEventListener("reconnected", again);
            entry.users -= 1;
            if (entry.users > 0) return;
            clearTimeout(entry.timer);
            entry.running?.abort();
            entry.running = null;
        };
    }, [entry]);
    const state: State<T> = entry ? entry.state.value : initial;
    const freshness = silentSince.value === null ? state.freshness : "late";
    const reload = useCallback(() => {
        if (entry) run(entry);
    }, [entry]);
    return { ...state, freshness, reload };
}

/** Loads what is shown under a key again, after a change. */
export function invalidate(start: string) {
    for (const [key, entry] of entries) {
        if (key.startsWith(start) && entry.users > 0) run(entry);
    }
}
