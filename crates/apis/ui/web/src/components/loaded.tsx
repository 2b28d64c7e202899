/** Shows a resource: its data, greyed when old, or why there is none. */
import type { ComponentChildren } from "preact";
import { messages } from "../i18n";
import { DotName, NoResponse, TimedOut, hasCode, isDenied } from "../lib/api";
import { silentSince } from "../lib/connection";
import { formatTime } from "../lib/format";
import type { Resource } from "../lib/resource";
import { Button, Note } from "./basics";

/** An error in the reader's language. What the server wrote stays as it is. */
export function describeError(error: Error): string {
    const t = messages.value.errors;
    if (error instanceof TimedOut) return t.timedOut(error.seconds);
    if (error instanceof NoResponse) return t.noResponse;
    if (error instanceof DotName) return t.dotName;
    if (hasCode(error, "overloaded")) return t.busy;
    if (hasCode(error, "unknown-route")) return t.unknownRoute;
    if (hasCode(error, "missing-grant")) return t.denied(error.message);
    if (hasCode(error, "unavailable", "not-provisioned")) return t.unavailable(error.message);
    // The causes of an error can be on lines of their own.
    return error.message.replaceAll("\n", " ");
}

interface LoadedProps<T> {
    resource: Resource<T>;
    /** Shown during the first request. It should have the size of the content. */
    placeholder?: ComponentChildren;
    children: (data: T) => ComponentChildren;
}

export function Loaded<T>({ resource, placeholder, children }: LoadedProps<T>) {
    const { data, error, at, freshness, reload } = resource;
    const t = messages.value;
    const silent = silentSince.value !== null;
    // The bar of the connection explains it once for the whole page.
    const isExplained = data !== undefined && (silent || error instanceof NoResponse);
    const shown = isExplained ? null : error;
    return (
        <>
            {shown && (
                <Note
                    tone={isDenied(shown) ? "grey" : "red"}
                    action={
                        <Button look="small" onClick={reload}>
                            {t.common.retry}
                        </Button>
                    }
                >
                    {describeError(shown)}
                    {data !== undefined && <span class="muted"> {t.errors.showing(formatTime(at))}</span>}
                </Note>
            )}
            {data === undefined ? (
                !error && placeholder
            ) : (
                <div class={freshness === "late" ? "stale" : undefined}>{children(data)}</div>
            )}
        </>
    );
}
