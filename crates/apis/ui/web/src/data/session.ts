/** Who the user is, and what the grants allow. Pages offer only that: start at [`may`]. */
import { signal } from "@preact/signals";
import type * as api from "../../../api";
import { type RequestOptions, getJson, hasCode, route } from "../lib/api";
import { useResource } from "../lib/resource";
import { belongsTo, keepToken, token } from "../lib/session";

export type Session = api.Session;
export type Right = "call" | "view" | "deploy" | "operate";

/** A part of the cluster. */
export interface Part {
    service?: string | null;
    handler?: string | null;
    scope?: string | null;
}

/** Null before the sign-in. No page is drawn until then. */
export const session = signal<Session | null>(null);

const url = route("api", "v1", "session");
const fields = ["service", "handler", "scope"] as const;

/** Asks regularly, so that a page without requests of its own also notices the end of the token. */
export function useSession() {
    const load = async (signal: AbortSignal) => {
        const found = await getSession({ signal });
        const isSame = JSON.stringify(found) === JSON.stringify(session.peek());
        if (!isSame && belongsTo(JSON.stringify([found.issuer, found.client, found.view]))) session.value = found;
    };
    const every = () => (session.peek() === null ? 0 : 3000);
    return useResource(`session:${token.value !== null}`, load, { every });
}

/** Fails unless the server accepts the token. */
export async function signIn(candidate: string) {
    await getSession({ token: candidate });
    keepToken(candidate);
}

const maxTries = 10;

/** During an upgrade, a load balancer can choose a node of 0.8.0, which lacks the route. */
async function getSession(options: RequestOptions): Promise<Session> {
    for (let tries = 1; ; tries++) {
        try {
            return await getJson<Session>(url, options);
        } catch (error) {
            if (!hasCode(error, "unknown-route") || tries === maxTries) throw error;
        }
    }
}

/** Whether a grant covers the whole part. Without a part, that is the cluster. */
export function may(right: Right, part: Part = {}): boolean {
    const reaches = session.value?.[right] ?? [];
    return reaches.some((reach) => fields.every((field) => reach[field] === null || reach[field] === part[field]));
}

const overlaps = (reach: api.Reach, part: Part) =>
    fields.every((field) => reach[field] === null || !part[field] || reach[field] === part[field]);

/** Whether a grant covers anything within a part. */
export function maySome(right: Right, part: Part = {}): boolean {
    return (session.value?.[right] ?? []).some((reach) => overlaps(reach, part));
}

/** A call without a scope can belong to the tenant of its caller, which only the server knows. */
export function mayChange({ target, scope }: { target: string; scope?: string | null }): boolean {
    const names = target.split("/");
    return maySome("operate", { service: names[0], handler: names.at(-1), scope });
}

/** The scope in which the user has to call a handler. Undefined if there is a choice. */
export function onlyScopeFor(handler: Part): string | undefined {
    const reaches = (session.value?.call ?? []).filter((reach) => overlaps(reach, handler));
    const [only, ...others] = new Set(reaches.map(({ scope }) => scope));
    return others.length === 0 ? (only ?? undefined) : undefined;
}

/** Whether the token covers only some services or scopes. The server then filters its lists. */
export const isLimited = (): boolean => !may("view");
