/** What an invocation waits for and which actions will work, as the server explains it. Start at [`useChain`]. */
import type * as api from "../../../api";
import type { Narrow } from "../lib/narrow";
import { getJson, route, send } from "../lib/api";
import { useResource } from "../lib/resource";

/** An action on one invocation. */
export type Repair = Link["actions"][number] | "kill-as-failure";
export type Advice = NonNullable<Chain["advice"]>;

export type Link = api.WaitingInvocation;
export type Chain = Narrow<api.WaitingChain, { end: "cause" | "deadlock" | "cut" }>;

/** Whether an action will work. A kill can keep a failure only while the invocation is paused or waits for a retry. */
export function offers(link: Link, action: Repair): boolean {
    if (action !== "kill-as-failure") return link.actions.includes(action);
    return link.actions.includes("kill") && !!link.failure && ["paused", "retry"].includes(link.waits_for);
}

const working = ["running", "run", "ready", "completed"];

/** Whether an invocation waits for nothing. An attempt without a connection counts as running, but has not begun. */
export const isWorking = (link: Link): boolean => working.includes(link.waits_for) && !link.awaits_connection;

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
