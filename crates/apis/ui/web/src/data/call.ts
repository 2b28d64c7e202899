/**
 * Calls of handlers through the ingress, which has an origin of its own.
 *
 * A call is sent first and then awaited by its id. So the invocation can be opened while it runs, and a lost
 * connection does not lose the result.
 */
import type * as api from "../../../api";
import { ApiError, getJson, route } from "../lib/api";
import { useResource } from "../lib/resource";
import { authorization, token } from "../lib/session";
import { quoted } from "../lib/shell";
import { toHeader } from "../values/forms";
import { type Payload, bytesOf, fromBytes } from "../values/payload";
import type { Handler, Service } from "./services";

/** The advertised address of the ingress, without a slash at its end. Null if the server advertises none. */
export function useIngress() {
    return useResource("ingress", async (signal) => {
        const { ingress_endpoint: endpoint } = await getJson<api.VersionInformation>(route("version"), { signal });
        return endpoint?.replace(/\/+$/, "") ?? null;
    });
}

/** The ingress did not answer, or the browser did not allow the request. */
export class IngressUnreachable extends Error {}

/** The handler has ended with a failure. */
class HandlerFailure extends ApiError {}

export interface Call {
    service: Service;
    handler: Handler;
    key: string;
    scope?: string;
    /** Null for a handler without input. */
    body: string | null;
    idempotencyKey: string;
    delay: string;
}

/** The content type that a handler accepts. Null if it takes no input. */
export function contentTypeOf({ input_description: input, input_json_schema: schema }: Handler): string | null {
    if (schema !== undefined || input.startsWith("JSON") || /^(application|\*)\/\*/.test(input))
        return "application/json";
    if (input === "none") return null;
    return /^[\w.+-]+\/[\w.+-]+/.exec(input)?.[0] ?? (input.startsWith("text/") ? "text/plain" : "application/json");
}

function pathOf({ service, handler, key, scope }: Call, verb: "call" | "send"): string {
    const parts = service.ty === "Service" ? [service.name, handler.name] : [service.name, key, handler.name];
    if (scope) parts.unshift("restate", "scope", scope, verb);
    else if (verb === "send") parts.push(verb);
    return `/${parts.map(encodeURIComponent).join("/")}`;
}

function headersOf({ handler, body, idempotencyKey }: Call): Record<string, string> {
    const type = body ? contentTypeOf(handler) : null;
    return { ...(type && { "content-type": type }), ...(idempotencyKey && { "idempotency-key": idempotencyKey }) };
}

export interface Started {
    id: string;
    /** False if the key of the workflow or the idempotency key was used before: `id` is then that earlier call. */
    isNew: boolean;
}

export async function start(ingress: string, call: Call): Promise<Started> {
    const headers = Object.entries(headersOf(call)).map(([name, value]) => [name, toHeader(value)] as const);
    const search = call.delay ? `?delay=${encodeURIComponent(call.delay)}` : "";
    const response = await ask(`${ingress}${pathOf(call, "send")}${search}`, {
        method: "POST",
        headers: Object.fromEntries(headers),
        body: call.body || undefined,
        signal: AbortSignal.timeout(30_000),
    });
    if (!response.ok) throw await toError(response);
    const { invocationId: id, status } = (await response.json()) as { invocationId: string; status: string };
    return { id, isNew: status !== "PreviouslyAccepted" };
}

export type Answer = { payload: Payload } | { failure: string };

/** Waits for the result of an invocation, however long it takes. */
export async function awaitAnswer(ingress: string, id: string, signal: AbortSignal): Promise<Answer> {
    const response = await ask(`${ingress}/restate/attach/${encodeURIComponent(id)}`, { signal });
    if (response.ok) return { payload: fromBytes(await bytesOf(response)) };
    const error = await toError(response);
    // What the handler decided is an answer. The ingress may do better the next time.
    if (error instanceof HandlerFailure) return { failure: error.message };
    throw error;
}

async function ask(url: string, options: RequestInit): Promise<Response> {
    const headers = { ...options.headers, ...authorization() };
    try {
        return await fetch(url, { ...options, headers, cache: "no-store", referrerPolicy: "no-referrer" });
    } catch (error) {
        if (options.signal?.aborted) throw error;
        throw new IngressUnreachable(new URL(url).origin);
    }
}

async function toError(response: Response): Promise<ApiError> {
    const text = await response.text();
    try {
        const { message, source } = JSON.parse(text) as { message?: string; source?: string };
        if (source === "invocation") return new HandlerFailure(response.status, message ?? text);
        return new ApiError(response.status, message ?? text);
    } catch {
        return new ApiError(response.status, text || `status ${response.status}`);
    }
}

/** The same call for a terminal. */
export function toCommand(ingress: string, call: Call): string {
    const flags = Object.entries(headersOf(call)).map(([name, value]) => ` -H ${quoted(`${name}: ${value}`)}`);
    // The shell replaces the variable, so that the token is not in the clipboard.
    if (token.value !== null) flags.push(' -H "authorization: Bearer $TOKEN"');
    const body = call.body ? ` --data-binary ${quoted(call.body)}` : " -X POST";
    const path = call.delay ? `${pathOf(call, "send")}?delay=${encodeURIComponent(call.delay)}` : pathOf(call, "call");
    return `curl ${quoted(ingress + path)}${flags.join("")}${body}`;
}
