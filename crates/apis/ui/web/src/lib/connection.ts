/** Whether the node that served this document responds, and where else the UI is available. */
import { effect, signal } from "@preact/signals";
import { prefix } from "./router";

/** When the node last responded, while it does not; null as long as it does. */
export const silentSince = signal<number | null>(null);

let lastResponse = Date.now();

export function responded() {
    lastResponse = Date.now();
    silentSince.value = null;
}

export function unresponsive() {
    silentSince.value ??= lastResponse;
}

const heartbeatInterval = 2000;
const heartbeatTimeout = 2000;

/** Asks for the health of the node unless another request succeeded lately. */
async function heartbeat() {
    if (document.hidden || Date.now() - lastResponse < heartbeatInterval) return;
    try {
        await fetch(`${prefix}/health`, { signal: AbortSignal.timeout(heartbeatTimeout), cache: "no-store" });
        responded();
    } catch {
        unresponsive();
    }
}

export function watchConnection() {
    setInterval(heartbeat, heartbeatInterval / 2);
    document.addEventListener("visibilitychange", heartbeat);
    // What failed is loaded again as soon as the node is back.
    let wasSilent = false;
    effect(() => {
        const silent = silentSince.value !== null;
        if (wasSilent && !silent) dispatchEvent(new Event("reconnected"));
        wasSilent = silent;
    });
}
