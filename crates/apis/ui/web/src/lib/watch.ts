/** Reports of changes from the server, so that a view need not ask each second. */
import { useEffect, useState } from "preact/hooks";
import { prefix } from "./router";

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
        let source: EventSource | null = null;
        const close = () => {
            source?.close();
            source = null;
            setOpen(false);
        };
        const connect = () => {
            close();
            if (document.hidden) return;
            source = new EventSource(`${prefix}/api/v1/watch?id=${encodeURIComponent(id)}`);
            source.onopen = () => setOpen(true);
            source.onerror = () => setOpen(false);
            source.onmessage = onChange;
        };
        connect();
        document.addEventListener("visibilitychange", connect);
        return () => {
            document.removeEventListener("visibilitychange", connect);
            close();
        };
    }, [id]);
    return isOpen;
}
