/** What an invocation waits for and which actions will work, as the server explains it. Start at [`useChain`]. */
import { getJson, route, send } from "../lib/api";
import { useResource } from "../lib/resource";
import type { Action } from "./invocations";

/** An action on one invocation. */
export type Repair = Action | "resume-on-latest" | "wake" | "complete-awakeable";

export type Advice =
    | Extract<Repair, "resume" | "resume-on-latest" | "wake" | "complete-awakeable" | "cancel" | "kill">
    | "release"
    | "start-service"
    | "change-rule";

export interface Link {
    id: string;
    target: string;
    /** Such as `key`, `limit`, `call` or `sleep`. Later servers may have further values. */
    waits_for: string;
    /** The holder of its key, or its callee. */
    next?: string;
    key?: string;
    ahead?: number;
    /** Why its next attempt does not start, such as `cluster-paused` or `slots`. */
    blocked_by?: string;
    rule?: string;
    /** Of the promise or step. */
    name?: string;
    until?: string;
    failure?: string;
    retries_limited?: boolean;
    deployment?: string;
    /** The current deployment of its service, if it is pinned to another one. */
    latest_deployment?: string;
    awakeables: string[];
    actions: Repair[];
}

export interface Chain {
    /** The invocation, the one for which it waits, and so on. */
    links: Link[];
    end: "cause" | "deadlock" | "cut";
    /** False if it awaits too many invocations to examine all of them. */
    complete?: boolean;
    /** What to do with the last link. */
    advice: Advice | null;
}

export function explain(id: string, signal: AbortSignal): Promise<Chain> {
    return getJson<Chain>(route("api", "v1", "invocations", id, "why"), { signal });
}

/** The chain of an invocation, kept up to date until it completes. */
export function useChain(id: string) {
    return useResource(`why:${id}`, (signal) => explain(id, signal), {
        every: (chain) => (chain?.links[0]?.waits_for === "completed" ? 0 : 3000),
    });
}

/** Ends the sleep that is due first, or starts a scheduled invocation. */
export async function wake(id: string) {
    await send(route("api", "v1", "invocations", id, "wake"), { method: "POST" });
}

/** `text` is the value that the handler receives, or the message of the failure. */
export async function completeAwakeable(id: string, awakeable: string, how: "resolve" | "reject", text: string) {
    await send(route("api", "v1", "invocations", id, "awakeables", awakeable, how), { method: "POST", text });
}
