/** Says when data was read, unless it is current, and reads it again. */
import type { ComponentChildren } from "preact";
import { messages } from "../i18n";
import { formatTime } from "../lib/format";
import type { Resource } from "../lib/resource";
import { Button } from "./basics";

interface AgeProps {
    of: Resource<unknown>;
    /** The sentence for a time. */
    text?: (time: string) => string;
    /** Further sentences. */
    children?: ComponentChildren;
}

export function Age({ of: { data, at, freshness, loading, reload }, text, children }: AgeProps) {
    const t = messages.value.common;
    if (data === undefined || freshness === "current") return null;
    return (
        <div class="row wrap muted age">
            <span>
                {(text ?? t.asOf)(formatTime(at))} {children}
            </span>
            <Button look="quiet small" icon="refresh" busy={loading} onClick={reload}>
                {t.reload}
            </Button>
        </div>
    );
}
