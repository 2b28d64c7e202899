/**
 * The token of the user, and the end of everything that belongs to it. Start at [`endSession`].
 *
 * The token is in the storage of the tab, and scripts add it to each request. No other website can make the browser send
 * it, as it could with a cookie. A cookie would also reach handlers, because the ingress often has the same host.
 */
import { signal } from "@preact/signals";
import { forgetUser, storedInTab } from "./preferences";
import { prefix, to } from "./router";

/** Null if the cluster needs none, or a proxy adds it. */
export const token = storedInTab<string | null>("token", null);

/** Identifies the client whose data the tab has. */
const owner = storedInTab<string | null>("owner", null);

export type Ending = "signed-out" | "refused" | "replaced";

/** Why the last session of the tab has ended. */
export const lastEnding = storedInTab<Ending | null>("ending", null);

/** True until the browser has loaded the document again. */
export const isEnding = signal(false);

export const authorization = (credentials = token.value): Record<string, string> =>
    credentials === null ? {} : { authorization: `Bearer ${credentials}` };

type Message = { kind: "ask" } | { kind: "token"; token: string } | { kind: "end"; ending: Ending };

/** Reaches only the other tabs of the same origin. */
let otherTabs: BroadcastChannel | undefined;
const tell = (message: Message) => otherTabs?.postMessage(message);

/** Makes one sign-in, and one sign-out, apply to all tabs. */
export function shareSession() {
    otherTabs = new BroadcastChannel(`abide${prefix}`);
    otherTabs.onmessage = ({ data: message }: MessageEvent<Message>) => {
        if (message.kind === "token") token.value ??= message.token;
        else if (message.kind === "end") leave(message.ending);
        else if (token.value !== null) tell({ kind: "token", token: token.value });
    };
    if (token.value === null) tell({ kind: "ask" });
    // The browser can keep a document for its Back button, and a session can end meanwhile.
    addEventListener("pageshow", (event) => event.persisted && location.reload());
}

export function keepToken(accepted: string) {
    token.value = accepted;
    tell({ kind: "token", token: accepted });
}

/** Records who the server takes the user for. Returns false if the tab has data of another client, and removes it. */
export function belongsTo(client: string): boolean {
    owner.value ??= client;
    lastEnding.value = null;
    if (owner.value !== client) endSession("replaced");
    return owner.value === client && !isEnding.value;
}

/** Signs out in all tabs. Does nothing before a sign-in. */
export function endSession(ending: Ending) {
    if (token.value === null && owner.value === null) return;
    tell({ kind: "end", ending });
    leave(ending);
}

/** A new document has nothing of the old one in its memory. The address can contain keys, so it changes too. */
function leave(ending: Ending) {
    if (isEnding.value) return;
    isEnding.value = true;
    token.value = null;
    lastEnding.value = null;
    forgetUser();
    lastEnding.value = ending;
    location.replace(to(["overview"]));
}
