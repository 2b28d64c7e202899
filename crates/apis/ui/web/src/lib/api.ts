/**
 * Requests to the node that served this document.
 *
 * A request ends when its caller aborts it or after a timeout. Start at [`getJson`] and [`rows`].
 * Whether the node responds at all is in `connection.ts`.
 */
import { signal } from "@preact/signals";
import type { ErrorCode } from "../../../api";
import { responded, unresponsive } from "./connection";
import { prefix } from "./router";
import { authorization, endSession, token } from "./session";

/** The server responded with an error. */
export class ApiError extends Error {
    constructor(
        readonly status: number,
        message: string,
        /** Milliseconds to wait before the next try. */
        readonly retryAfter: number | null = null,
        /** Such as `version-conflict`. Proxies and the ingress send none. Test it with [`hasCode`]. */
        readonly code: string | null = null,
    ) {
        super(message);
    }
}

/** The node did not respond. */
export class NoResponse extends Error {}

/** A name is `.` or `..`. The browser would remove it from the URL, which then names something else. */
export class DotName extends Error {}

/** A request took longer than its limit, while the node responds to others. */
export class TimedOut extends Error {
    constructor(
        readonly seconds: number,
        /** The caller set the limit, and decides whether to look for longer. */
        readonly isChosen = true,
    ) {
        super(`timed out after ${seconds} s`);
    }
}

export interface RequestOptions {
    method?: string;
    /** Sent as JSON. */
    body?: unknown;
    /** Sent as it is, in place of `body`. */
    text?: string | Uint8Array;
    /** The type of `text`, if it is not just bytes. */
    contentType?: string;
    signal?: AbortSignal;
    /** Milliseconds. */
    timeout?: number;
    /** A token to try, in place of the user's. */
    token?: string;
}

/** The URL of an API route. Parts are encoded, so names may contain slashes. */
export function route(...parts: (string | number)[]): string {
    return `${prefix}/${parts.map((part) => encodeURIComponent(part)).join("/")}`;
}

/** What the last change has done besides what was asked for, such as dropping a setting. */
export const serverWarnings = signal<string[]>([]);

const defaultTimeout = 10_000;

export async function send(url: string, options: RequestOptions = {}): Promise<Response> {
    const {
        method = "GET",
        body,
        text,
        contentType = "application/octet-stream",
        signal,
        timeout = defaultTimeout,
    } = options;
    const limit = AbortSignal.timeout(timeout);
    if (/\/\.\.?(\/|\?|$)/.test(url.split("?")[0] ?? "")) throw new DotName();
    const credentials = options.token ?? token.peek();
    const headers: Record<string, string> = { accept: "application/json", ...authorization(credentials) };
    if (body !== undefined) headers["content-type"] = "application/json";
    if (text !== undefined) headers["content-type"] = contentType;
    let response: Response;
    try {
        response = await fetch(url, {
            method,
            headers,
            // The cache of the browser would outlast the session.
            cache: "no-store",
            body: body === undefined ? (text as BodyInit | undefined) : JSON.stringify(body),
            signal: signal ? AbortSignal.any([signal, limit]) : limit,
        });
    } catch (error) {
        if (signal?.aborted) throw error;
        if (limit.aborted) throw new TimedOut(timeout / 1000, options.timeout !== undefined);
        unresponsive();
        throw new NoResponse("no response");
    }
    // A gateway answers these for a node that it cannot reach.
    if (response.status === 502 || response.status === 504) {
        unresponsive();
        throw new NoResponse(`status ${response.status}`);
    }
    responded();
    // A new tab can receive the token of another one while its first request is on its way.
    if (response.status === 401 && credentials === token.peek()) endSession("refused");
    if (!response.ok) throw await toError(response);
    const warnings = method !== "GET" && response.headers.get("warning")?.match(/(?<=299 - ")[^"]+/g);
    if (warnings) serverWarnings.value = warnings;
    return response;
}

async function toError(response: Response): Promise<ApiError> {
    const text = await response.text().catch(() => "");
    const seconds = Number(response.headers.get("retry-after") ?? Number.NaN);
    const retryAfter = Number.isFinite(seconds) ? seconds * 1000 : null;
    // The header is also on errors whose body is plain text or empty.
    const code = response.headers.get("abide-error-code");
    try {
        const body = JSON.parse(text) as { message?: string; code?: unknown };
        return new ApiError(
            response.status,
            body.message ?? text,
            retryAfter,
            typeof body.code === "string" ? body.code : code,
        );
    } catch {
        return new ApiError(response.status, text.slice(0, 500) || `status ${response.status}`, retryAfter, code);
    }
}

export async function getJson<T>(url: string, options?: RequestOptions): Promise<T> {
    const response = await send(url, options);
    return (await response.json()) as T;
}

/** What the status of an error without a code means. */
const codesOfStatuses: Record<number, ErrorCode> = {
    401: "unauthenticated",
    403: "missing-grant",
    429: "overloaded",
    503: "unavailable",
};

/** Whether an error has one of these causes. */
export function hasCode(error: unknown, ...codes: ErrorCode[]): boolean {
    if (!(error instanceof ApiError)) return false;
    const cause = error.code ?? codesOfStatuses[error.status];
    return codes.some((code) => code === cause);
}

/** For `catch`: turns an error with one of these codes into null. */
export const nullOn =
    (...codes: ErrorCode[]) =>
    (error: unknown): null => {
        if (hasCode(error, ...codes)) return null;
        throw error;
    };

/** The token of the user lacks a grant. */
export function isDenied(error: unknown): error is ApiError {
    return hasCode(error, "missing-grant");
}

/** The same request can succeed later. */
export function isTemporary(error: unknown): boolean {
    return hasCode(error, "overloaded", "unavailable", "not-provisioned");
}

/** Runs a query that was built with [`sql`]. Aborting it ends it in the server. */
export async function rows<T>(query: string, options?: RequestOptions): Promise<T[]> {
    const { rows, error } = await runQuery<T>(query, options);
    if (error !== undefined) throw new ApiError(500, error, null, "query-failed");
    return rows;
}

/** Runs any query. `error` says why the rows are incomplete, if it failed after the first ones. */
export function runQuery<T>(query: string, options?: RequestOptions): Promise<{ rows: T[]; error?: string }> {
    return getJson(route("query"), { ...options, method: "POST", body: { query } });
}

type Literal = string | number | bigint | readonly string[];

function literal(value: Literal): string {
    if (typeof value === "number" || typeof value === "bigint") return String(value);
    if (typeof value === "string") return `'${value.replaceAll("'", "''")}'`;
    return value.map(literal).join(", ");
}

/** Builds a query. Values are quoted, lists become `'a', 'b'`. */
export function sql(parts: TemplateStringsArray, ...values: Literal[]): string {
    return parts.reduce((text, part, index) => text + literal(values[index - 1] ?? "") + part);
}
