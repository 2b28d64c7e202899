/** The streams of a service, and the messages of one of them while it grows. */
import { useEffect, useState } from "preact/hooks";
import type * as api from "../../../api";
import { getJson, route, rows, sql } from "../lib/api";
import { beforeNextTry, pause, useResource } from "../lib/resource";

export interface Stream {
    /** `SERVICE/KEY/NAME`, encoded as in its URL. */
    path: string;
    scope?: string;
    messages: number;
    size: number;
    closed: boolean;
    modified_at: string;
}

export const maxStreams = 200;
/** A page keeps the last messages of a stream, and the beginning of each. */
const maxMessages = 500;
const maxLength = 2000;
/** The pause between two requests, so that a busy stream does not keep the browser busy. */
const minInterval = 50;

/** Decodes a path like `abide streams list`: `%` and the slashes of a key remain encoded, and so do control characters. */
export function readablePath(path: string): string {
    try {
        return decodeURIComponent(path.replace(/%(25|2F)/gi, "%25$1")).replace(
            /[\p{Cc}\p{Bidi_Control}]/gu,
            encodeURIComponent,
        );
    } catch {
        // The path can come from the address bar.
        return path;
    }
}

export function listStreams(service: string, signal?: AbortSignal): Promise<Stream[]> {
    return rows<Stream>(
        sql`select path, scope, messages, size, closed, modified_at from sys_stream where service_name = ${service} order by modified_at desc limit ${maxStreams}`,
        { signal },
    );
}

/** Reads the row of each stream. Never call this on a timer. */
export const useStreams = (service: string) =>
    useResource(`streams:${service}`, (signal) => listStreams(service, signal));

export interface Followed {
    /** The index of the first of the messages. */
    first: number;
    messages: string[];
    isClosed: boolean;
    error?: Error;
}

/** Follows a stream until it is closed. `null` before the first response. */
export function useMessages(path: string, scope: string | null): Followed | null {
    const [followed, setFollowed] = useState<Followed | null>(null);
    useEffect(() => {
        const controller = new AbortController();
        const { signal } = controller;
        setFollowed(null);
        follow({ path, ...(scope ? { scope } : {}) }, setFollowed, signal).catch((error: Error) => {
            if (!signal.aborted) setFollowed((last) => ({ first: 0, messages: [], isClosed: false, ...last, error }));
        });
        return () => controller.abort();
    }, [path, scope]);
    return followed;
}

async function follow(stream: Record<string, string>, show: (followed: Followed) => void, signal: AbortSignal) {
    const read = async (start: Record<string, string>): Promise<api.StreamMessages> => {
        const url = `${route("api", "v1", "stream-messages")}?${new URLSearchParams({ ...stream, ...start })}`;
        for (;;) {
            try {
                return await getJson<api.StreamMessages>(url, { signal });
            } catch (error) {
                await beforeNextTry(error, signal);
            }
        }
    };
    const end = await read({ message: String(Number.MAX_SAFE_INTEGER) });
    let page = await read({ message: String(Math.max(0, end.first - maxMessages)) });
    for (let messages: string[] = []; !signal.aborted; page = await read({ offset: page.next_offset })) {
        const shortened = page.messages.map((text) =>
            text.length > maxLength ? `${text.slice(0, maxLength)}…` : text,
        );
        messages = [...messages, ...shortened].slice(-maxMessages);
        show({ first: page.first + page.messages.length - messages.length, messages, isClosed: page.is_closed });
        if (page.is_closed) return;
        await pause(minInterval);
    }
}
