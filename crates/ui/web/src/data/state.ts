/**
 * The state of a virtual object or workflow.
 *
 * A change replaces all entries of a key at once, and applies only to the version that it was made for. The server
 * accepts it before it is applied, so [`change`] watches what becomes of it.
 */
import { type Payload, readHead } from "../components/payload-data";
import { ApiError, getJson, route, rows, send, sql } from "../lib/api";
import { useResource } from "../lib/resource";
import { type Invocation, getInvocations } from "./invocations";

export interface State {
    version: string;
    entries: { name: string; size: number }[];
}

export const stateKey = (service: string, key: string) => `state:${JSON.stringify([service, key])}`;

const getState = (service: string, key: string, signal?: AbortSignal) =>
    getJson<State>(route("api", "v1", "state", service, key), { signal });

export const sizeOf = (state: State) => state.entries.reduce((sum, entry) => sum + entry.size, 0);

const largeState = 1_000_000;

export function useObjectState(service: string, key: string) {
    return useResource(stateKey(service, key), (signal) => getState(service, key, signal), {
        // The server reads all values to compute the version.
        every: (state) => (state && sizeOf(state) > largeState ? 15_000 : 2000),
    });
}

/** The beginning of a value, to show it. */
export async function loadValue(service: string, key: string, name: string, signal: AbortSignal): Promise<Payload> {
    const url = route("api", "v1", "state", service, key, name);
    return readHead(await send(url, { signal }), url);
}

export interface Queue {
    holder: Invocation | null;
    /** The first invocations that wait. */
    waiting: Invocation[];
    /** At most 101. */
    length: number;
}

const shownWaiting = 5;

/** Which invocation holds a key, and which ones wait for it. */
export function useQueue(service: string, key: string) {
    const load = async (signal: AbortSignal): Promise<Queue> => {
        const { holder, waiting } = await queueOf(service, key, signal);
        const shown = waiting.slice(0, shownWaiting);
        const found = await getInvocations([...(holder ? [holder] : []), ...shown], signal);
        const byId = (id: string | null) => found.find((invocation) => invocation.id === id);
        return {
            holder: byId(holder) ?? null,
            waiting: shown.flatMap((id) => byId(id) ?? []),
            length: waiting.length,
        };
    };
    return useResource(`queue:${JSON.stringify([service, key])}`, load, { every: 3000 });
}

/** Keys with state that start with a text, up to a limit. Never call this on a timer. */
export async function findKeys(service: string, start: string, signal?: AbortSignal): Promise<KeyList> {
    const options = { signal, timeout: 30_000 };
    // Unlike a query with sums, this one ends when it has found enough keys.
    const found = await rows<{ service_key: string }>(
        sql`select distinct service_key from state where service_name = ${service} and starts_with(service_key, ${start}) limit ${maxKeys + 1}`,
        options,
    );
    const names = found.slice(0, maxKeys).map((row) => row.service_key);
    const longest = Math.max(1, ...names.map((name) => name.length));
    const batch = Math.min(250, Math.ceil(maxQueryLength / longest));
    const keys: KeySize[] = [];
    for (let at = 0; at < names.length; at += batch) {
        const query = sql`select service_key as key, count(*) as entries, sum(value_length) as size from state where service_name = ${service} and service_key in (${names.slice(at, at + batch)}) group by service_key`;
        keys.push(...(await rows<KeySize>(query, options)));
    }
    keys.sort((a, b) => a.key.localeCompare(b.key, "en", { numeric: true }));
    return { keys, isCut: found.length > maxKeys };
}

const maxKeys = 1000;
/** Characters of the keys in one query. The server limits its length. */
const maxQueryLength = 50_000;

export interface KeySize {
    key: string;
    entries: number;
    size: number;
}

export interface KeyList {
    keys: KeySize[];
    isCut: boolean;
}

/** A change sends the whole state, so larger ones need a program. */
export const maxChangedBytes = 4_000_000;

type Values = Map<string, Uint8Array>;

/** The state changed faster than it could be read. */
export class StateKeepsChanging extends Error {}

const maxTries = 5;

/** All values of one version. */
async function readAll({ service, key }: Place): Promise<{ version: string; values: Values }> {
    let state = await getState(service, key);
    for (let tries = 0; tries < maxTries; tries++) {
        const loaded = await Promise.all(state.entries.map(({ name }) => getValue({ service, key }, name)));
        const after = await getState(service, key);
        if (after.version === state.version) {
            const values = state.entries.flatMap(({ name }, at) => {
                const value = loaded[at];
                return value ? [[name, value] as const] : [];
            });
            return { version: state.version, values: new Map(values) };
        }
        state = after;
    }
    throw new StateKeepsChanging();
}

/** A whole value. Null if there is none. */
export async function getValue({ service, key }: Place, name: string): Promise<Uint8Array | null> {
    try {
        const response = await send(route("api", "v1", "state", service, key, name));
        return new Uint8Array(await response.arrayBuffer());
    } catch (error) {
        if (error instanceof ApiError && error.status === 404) return null;
        throw error;
    }
}

export interface Place {
    service: string;
    key: string;
}

/** A change of one entry. Null stands for an entry that does not exist. */
export interface Change {
    name: string;
    before: Uint8Array | null;
    after: Uint8Array | null;
}

export type Outcome = { kind: "saved" } | { kind: "conflict"; current: Uint8Array | null };

/**
 * Changes an entry unless it has changed since it was read. Other entries keep their current values.
 *
 * While an invocation holds the key, the change waits in its queue: `onWait` is called then.
 */
export async function change(place: Place, change: Change, onWait: () => void, signal: AbortSignal): Promise<Outcome> {
    for (let tries = 0; tries < maxTries; tries++) {
        const { version, values } = await readAll(place);
        const current = values.get(change.name) ?? null;
        if (isSame(current, change.after)) return { kind: "saved" };
        // If only other entries changed, the change is made again for their new version.
        if (!isSame(current, change.before)) return { kind: "conflict", current };
        if (change.after) values.set(change.name, change.after);
        else values.delete(change.name);
        await replace(place, version, values);
        await untilChanged(place, version, onWait, signal);
    }
    throw new StateKeepsChanging();
}

async function untilChanged({ service, key }: Place, version: string, onWait: () => void, signal: AbortSignal) {
    for (let asked = 0; (await getState(service, key, signal)).version === version; asked++) {
        if (asked === 1) onWait();
        await pause(Math.min(200 * 2 ** asked, 2000), signal);
    }
}

/** Deletes all entries of a version. */
export const clear = (place: Place, version: string) => replace(place, version, new Map());

async function replace({ service, key }: Place, version: string, values: Values) {
    const entries = [...values].map(([name, bytes]) => [name, [...bytes]] as const);
    const body = { object_key: key, version, new_state: Object.fromEntries(entries) };
    await send(route("services", service, "state"), { method: "POST", body, timeout: 60_000 });
}

export const isSame = (a: Uint8Array | null, b: Uint8Array | null) =>
    a === b || (a !== null && b !== null && a.length === b.length && a.every((byte, at) => byte === b[at]));

function pause(ms: number, signal: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
        const timer = setTimeout(resolve, ms);
        signal.addEventListener("abort", () => {
            clearTimeout(timer);
            reject(signal.reason);
        });
    });
}

/** The invocation that holds a key, and the first 101 that wait for it, in their order. */
export async function queueOf(
    service: string,
    key: string,
    signal: AbortSignal,
): Promise<{ holder: string | null; waiting: string[] }> {
    const [[holder], queue] = await Promise.all([
        rows<{ invocation_id?: string }>(
            sql`select invocation_id from sys_keyed_service_status where service_name = ${service} and service_key = ${key}`,
            { signal },
        ),
        rows<{ id: string }>(
            sql`select id, sequence_number from sys_inbox where service_name = ${service} and service_key = ${key} order by sequence_number limit 101`,
            { signal },
        ),
    ]);
    return { holder: holder?.invocation_id ?? null, waiting: queue.map((row) => row.id) };
}
