/**
 * Data of a view: loaded, refreshed, aborted, and kept for the way back.
 *
 * `useResource("services", load, { every: 5000 })` shares its result with every component that uses the
 * same key. The last result stays while the next one loads, and after an error.
 */
import { type Signal, signal } from "@preact/signals";
import { useCallback, useEffect, useMemo } from "preact/hooks";
import { ApiError, NoResponse, TimedOut, isTemporary } from "./api";

export interface State<T> {
    data: T | undefined;
    /** When `data` was loaded. */
    at: number;
    error: Error | null;
    loading: boolean;
}

/** Milliseconds between the end of one request and the next; 0 loads once. */
type Interval<T> = number | ((data: T | undefined) => number);

interface Entry<T> {
    state: Signal<State<T>>;
    users: number;
    load: (signal: AbortSignal) => Promise<T>;
    every: Interval<T>;
    running: AbortController | null;
    timer: ReturnType<typeof setTimeout> | undefined;
}

const maxEntries = 60;
const entries = new Map<string, Entry<unknown>>();

function entryOf<T>(key: string, load: Entry<T>["load"]): Entry<T> {
    let entry = entries.get(key) as Entry<T> | undefined;
    if (!entry) {
        const state = signal<State<T>>({ data: undefined, at: 0, error: null, loading: true });
        entry = { state, users: 0, load, every: 0, running: null, timer: undefined };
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

async function run<T>(entry: Entry<T>) {
    clearTimeout(entry.timer);
    entry.running?.abort();
    const controller = new AbortController();
    entry.running = controller;
    const { state } = entry;
    state.value = { ...state.peek(), loading: true };
    let asked: number | null = null;
    let isDenied = false;
    try {
        const data = await entry.load(controller.signal);
        if (controller.signal.aborted) return;
        state.value = { data, at: Date.now(), error: null, loading: false };
    } catch (error) {
        if (controller.signal.aborted) return;
        state.value = { ...state.peek(), error: error as Error, loading: false };
        asked = retryAfter(error as Error);
        // The server records each refusal.
        isDenied = error instanceof ApiError && error.status === 403;
    }
    entry.running = null;
    const interval = typeof entry.every === "number" ? entry.every : entry.every(state.peek().data);
    const wait = asked === null ? interval : Math.max(asked, interval, 1000);
    if (wait > 0 && entry.users > 0 && !isDenied) entry.timer = setTimeout(() => refresh(entry), wait);
}

function refresh<T>(entry: Entry<T>) {
    if (document.hidden) {
        document.addEventListener("visibilitychange", () => entry.users > 0 && refresh(entry), { once: true });
    } else {
        run(entry);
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
    const idle: State<T> = { data: undefined, at: 0, error: null, loading: false };
    const state = entry ? entry.state.value : idle;
    const reload = useCallback(() => {
        if (entry) run(entry);
    }, [entry]);
    return { ...state, reload };
}

/** Loads what is shown under a key again, after a change. */
export function invalidate(start: string) {
    for (const [key, entry] of entries) {
        if (key.startsWith(start) && entry.users > 0) run(entry);
    }
}
