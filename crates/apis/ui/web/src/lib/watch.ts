/** Reports of changes from the server, so that a view need not ask each second. */
import { useEffect, useState } from "preact/hooks";
import { ApiError, isTemporary, route, send } from "./api";
import { pause } from "./resource";

/** Milliseconds before the next connection, and before one is renewed. */
const retryInterval = 3000;
const lifetime = 3_600_000;

/**
 * Calls `onChange` when the invocation changes. Returns false while the server does not report changes:
 * the caller then has to ask.
 *
 * Browsers allow six connections to a host over HTTP/1.1, so only a visible tab holds one.
 */
export function useWatch(id: string | null, onChange: () => void): boolean {
    const [isOpen, setOpen] = useState(false);
    useEffect(() => {
        if (id === null) return;
        let leaving = new AbortController();
        const connect = () => {
            leaving.abort();
            leaving = new AbortController();
            if (!document.hidden) follow(id, { onOpen: setOpen, onChange }, leaving.signal);
        };
        connect();
        document.addEventListener("visibilitychange", connect);
        return () => {
            document.removeEventListener("visibilitychange", connect);
            leaving.abort();
        };
    }, [id]);
    return isOpen;
}

interface Listener {
    onOpen: (isOpen: boolean) => void;
    onChange: () => void;
}

/** `EventSource` cannot send a token. Ends if the server refuses a request for good. */
async function follow(id: string, { onOpen, onChange }: Listener, signal: AbortSignal) {
    const url = `${route("api", "v1", "watch")}?id=${encodeURIComponent(id)}`;
    while (!signal.aborted) {
        try {
            const { body } = await send(url, { signal, timeout: lifetime });
            onOpen(true);
            let line = "";
            const write = (piece: string) => {
                const lines = (line + piece).split("\n");
                line = lines.pop() ?? "";
                if (lines.some((complete) => complete.startsWith("data:"))) onChange();
            };
            await body?.pipeThrough(new TextDecoderStream()).pipeTo(new WritableStream({ write }));
        } catch (error) {
            if (error instanceof ApiError && !isTemporary(error)) return;
        } finally {
            onOpen(false);
        }
        await pause(retryInterval);
    }
}
