/**
 * The state of a virtual object or workflow.
 *
 * It is read in pages and changed one entry at a time, so its size does not matter. A change applies only to the version
 * of the entry that it was made for. Start at [`useEntries`] and [`change`].
 */
import type * as api from "../../../api";
import type { Narrow } from "../lib/narrow";
import { getJson, hasCode, nullOn, route, rows, send, sql } from "../lib/api";
import { pause, useResource } from "../lib/resource";
import type { Query } from "../lib/router";
import { type Payload, bytesOf, readPayload } from "../values/payload";
import { type Invocation, getInvocations } from "./invocations";

/** The same key names a different object in each scope. */
export interface ScopedKey {
    key: string;
    scope?: string;
}

export interface Place extends ScopedKey {
    service: string;
}

/** Tells apart the objects of a service. A scope has no slash. */
export const idOf = ({ scope = "", key }: ScopedKey) => `${scope}/${key}`;

/** The page of an object, for a `Link` or a row. */
export const linkToState = ({ service, key, scope }: Place, query: Query = {}) => ({
    to: ["state", service, key],
    query: { scope, ...query },
});

function searchOf({ scope }: Place, parameters: Record<string, string> = {}): string {
    const search = `${new URLSearchParams({ ...(scope && { scope }), ...parameters })}`;
    return search && `?${search}`;
}

export type Entry = Pick<api.StatePageEntry, "name" | "size" | "version">;
export type EntryPage = Narrow<api.StatePage, { entries: Entry[]; next: string | null }>;

/** Above this many bytes, sending the state with each attempt is worth a warning. */
export const maxEagerState = 100_000;

/** What the resources of a key begin with. */
export const stateKey = (place: Place) => `state:${JSON.stringify([place.service, idOf(place)])}`;

export const sizeOf = (entries: Entry[]) => entries.reduce((sum, entry) => sum + entry.size, 0);

const pageSize = 100;
/** The server ends its pages after about a megabyte of values, so one of ours can take several. */
const maxRequests = 10;

/** The server reads the values to compute their versions. */
const intervalFor = (entries: Entry[]) => (sizeOf(entries) > 1_000_000 ? 15_000 : 2000);

function getEntries(place: Place, prefix: string, cursor: string | null, limit: number, signal: AbortSignal) {
    const search = searchOf(place, { limit: `${limit}`, value_bytes: "0", prefix, ...(cursor && { cursor }) });
    return getJson<EntryPage>(route("api", "v1", "state-entries", place.service, place.key) + search, { signal });
}

/** One page of the entries whose names begin with `prefix`, without their values. */
export function useEntries(place: Place, prefix: string, cursor: string | null) {
    const load = async (signal: AbortSignal): Promise<EntryPage> => {
        const entries: Entry[] = [];
        let next = cursor;
        for (let requests = 0; requests < maxRequests && entries.length < pageSize; requests++) {
            const page = await getEntries(place, prefix, next, pageSize - entries.length, signal);
            entries.push(...page.entries);
            next = page.next;
            if (next === null) break;
        }
        return { entries, next };
    };
    return useResource(`${stateKey(place)}:page:${JSON.stringify([prefix, cursor])}`, load, {
        every: (page) => intervalFor(page?.entries ?? []),
    });
}

/** One entry, or null if it does not exist. Without a name, nothing is loaded. */
export function useEntry(place: Place, name: string | null) {
    const load = async (signal: AbortSignal) => {
        const [first] = (await getEntries(place, name ?? "", null, 1, signal)).entries;
        return first?.name === name ? first : null;
    };
    return useResource(name === null ? null : `${stateKey(place)}:entry:${name}`, load, {
        every: (entry) => intervalFor(entry ? [entry] : []),
    });
}

const valueUrl = (place: Place, name: string, parameters?: Record<string, string>) =>
    route("api", "v1", "state", place.service, place.key, name) + searchOf(place, parameters);

/** The beginning of a value, to show it. */
export function loadValue(place: Place, name: string, signal: AbortSignal): Promise<Payload> {
    return readPayload(valueUrl(place, name), signal);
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
export function useQueue(place: Place) {
    const load = async (signal: AbortSignal): Promise<Queue> => {
        const { holder, waiting } = await queueOf(place, signal);
        const shown = waiting.slice(0, shownWaiting);
        const found = await getInvocations([...(holder ? [holder] : []), ...shown], signal);
        const byId = (id: string | null) => found.find((invocation) => invocation.id === id);
        return {
            holder: byId(holder) ?? null,
            waiting: shown.flatMap((id) => byId(id) ?? []),
            length: waiting.length,
        };
    };
    return useResource(`queue:${stateKey(place)}`, load, { every: 3000 });
}

/** The beginning of keys, and their scope. An empty scope matches all. */
export interface KeyFilter {
    start: string;
    scope: string;
}

/** The end of a condition for the scope of a filter. */
export const andInScope = ({ scope }: KeyFilter) => scope && sql` and scope = ${scope}`;

/** The matching keys with state, up to a limit. Never call this on a timer. */
export async function findKeys(service: string, filter: KeyFilter, signal?: AbortSignal): Promise<KeyList> {
    // Unlike a query with sums, this one ends when it has found enough keys.
    const select = sql`select distinct service_key, scope from state where service_name = ${service} and starts_with(service_key, ${filter.start})`;
    const found = await rows<{ service_key: string; scope?: string }>(
        `${select}${andInScope(filter)} limit ${maxKeys + 1}`,
        { signal, timeout },
    );
    const objects = found.slice(0, maxKeys).map(({ service_key: key, scope }) => ({ key, scope }));
    const short = objects.filter(({ key }) => key.length <= maxLiteral);
    const longest = Math.max(1, ...short.map((object) => idOf(object).length));
    const batch = Math.min(250, Math.ceil(maxQueryLength / longest));
    const keys: KeySize[] = [];
    for (let at = 0; at < short.length; at += batch) {
        const part = short.slice(at, at + batch);
        const wanted = new Set(part.map(idOf));
        const scopes = [...new Set(part.map(({ scope = "" }) => scope))];
        const inScopes = scopes.length === 1 ? hasScope(scopes[0]) : sql`coalesce(scope, '') in (${scopes})`;
        const sizes = await getSizes(
            service,
            sql`service_key in (${part.map(({ key }) => key)}) and ` + inScopes,
            signal,
        );
        keys.push(...sizes.filter((size) => wanted.has(idOf(size))));
    }
    for (const object of objects.filter(({ key }) => key.length > maxLiteral)) {
        const size = await getSize({ service, ...object }, signal);
        if (size) keys.push(size);
    }
    keys.sort((a, b) => idOf(a).localeCompare(idOf(b), "en", { numeric: true }));
    return { keys, isCut: found.length > maxKeys };
}

/** Reads all entries of the key. Never call this on a timer. */
export async function getSize({ service, key, scope }: Place, signal?: AbortSignal): Promise<KeySize | undefined> {
    return (await getSizes(service, `${hasKey(key)} and ${hasScope(scope)}`, signal)).find((size) => size.key === key);
}

function getSizes(service: string, condition: string, signal?: AbortSignal): Promise<KeySize[]> {
    const select = sql`select service_key as key, scope, count(*) as entries, sum(value_length) as size from state where service_name = ${service}`;
    return rows<KeySize>(`${select} and ${condition} group by service_key, scope`, { signal, timeout });
}

const hasScope = (scope?: string) => (scope ? sql`scope = ${scope}` : "scope is null");

/** Characters that always fit into one value of a query, which the server limits to 16 kB. */
const maxLiteral = 4000;

/** The condition for one key. A long one is recognized by its length and its ends, because comparing it all is slow. */
function hasKey(key: string): string {
    if (key.length <= maxLiteral) return sql`service_key = ${key}`;
    const characters = [...key];
    const [head, tail] = [characters.slice(0, maxLiteral / 4).join(""), characters.slice(-maxLiteral / 4).join("")];
    return sql`starts_with(service_key, ${head}) and ends_with(service_key, ${tail}) and length(service_key) = ${characters.length}`;
}

const timeout = 30_000;
const maxKeys = 1000;
/** Characters of the keys in one query. The server limits its length. */
const maxQueryLength = 50_000;

export interface KeySize extends ScopedKey {
    entries: number;
    size: number;
}

export interface KeyList {
    keys: KeySize[];
    isCut: boolean;
}

/** A whole value, as it was read. */
export interface Stored {
    /** Null if the entry does not exist. */
    bytes: Uint8Array | null;
    version: string;
}

export const absent: Stored = { bytes: null, version: "none" };

/** With `HEAD`, the bytes are empty. */
export async function getValue(place: Place, name: string, method: "GET" | "HEAD" = "GET"): Promise<Stored> {
    const response = await send(valueUrl(place, name), { method, timeout }).catch(nullOn("payload-not-found"));
    if (!response) return absent;
    // A proxy that compresses the response marks the tag as weak.
    const version = response.headers.get("etag")?.replace(/^W\/|"/g, "") ?? "";
    return { bytes: await bytesOf(response), version };
}

export interface Change {
    name: string;
    /** The version that the user has seen. */
    version: string;
    /** Null deletes the entry. */
    bytes: Uint8Array | null;
}

/**
 * Changes an entry. Resolves to false, and changes nothing, if the entry has another version by then.
 *
 * While an invocation holds the key, the change waits in its queue: `onWait` is called then.
 */
export async function change(
    place: Place,
    { name, version, bytes }: Change,
    onWait: () => void,
    signal: AbortSignal,
): Promise<boolean> {
    const url = valueUrl(place, name, { version });
    let answer: { status: "applied" | "queued"; version: string };
    try {
        answer = await getJson(url, bytes ? { method: "PUT", text: bytes, timeout } : { method: "DELETE", timeout });
    } catch (error) {
        if (hasCode(error, "version-conflict")) return false;
        throw error;
    }
    if (answer.status === "applied" || answer.version === version) return true;
    onWait();
    for (let asked = 0; ; asked++) {
        await pause(Math.min(200 * 2 ** asked, 2000));
        signal.throwIfAborted();
        const current = await getValue(place, name, "HEAD");
        if (current.version !== version) return current.version === answer.version;
    }
}

/** The version of all entries together. */
export async function getVersion(place: Place): Promise<string> {
    const url = route("api", "v1", "state", place.service, place.key) + searchOf(place);
    return (await getJson<api.StateSummary>(url, { timeout })).version;
}

/** Deletes all entries, unless they have another version by then. */
export async function clear({ service, key, scope }: Place, version: string) {
    const body = { object_key: key, scope, version, new_state: {} };
    await send(route("services", service, "state"), { method: "POST", body, timeout });
}

/** The invocation that holds a key, and the first 101 that wait for it, in their order. */
export async function queueOf(
    { service, key, scope }: Place,
    signal: AbortSignal,
): Promise<{ holder: string | null; waiting: string[] }> {
    const condition = `${sql`service_name = ${service}`} and ${hasKey(key)} and ${hasScope(scope)}`;
    const [[holder], queue] = await Promise.all([
        rows<{ invocation_id?: string }>(`select invocation_id from sys_keyed_service_status where ${condition}`, {
            signal,
        }),
        rows<{ id: string }>(
            `select id, sequence_number from sys_inbox where ${condition} order by sequence_number limit 101`,
            { signal },
        ),
    ]);
    return { holder: holder?.invocation_id ?? null, waiting: queue.map((row) => row.id) };
}
