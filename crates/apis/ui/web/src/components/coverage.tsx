/** Says which invocations a view covers: only the newest while the others are being read, or all at some time. */
import type { ComponentChildren } from "preact";
import { useIsLimited } from "../data/cluster";
import type { Previewed } from "../data/previewed";
import { messages } from "../i18n";
import { formatTime } from "../lib/format";
import { Button, Note } from "./basics";
import { describeError } from "./loaded";

/** `children` are further sentences about a view that covers all. */
export function Coverage({ of: view, children }: { of: Previewed<unknown>; children?: ComponentChildren }) {
    const t = messages.value;
    const { covered, rest } = view;
    const coversAll = useIsLimited() ? t.everyday.coversGranted : t.everyday.coversAll;
    if (covered === null) {
        return (
            <div class="row wrap muted">
                {coversAll(formatTime(view.at))} {children}
                <Button look="quiet small" icon="refresh" busy={view.loading} onClick={view.reload}>
                    {t.common.reload}
                </Button>
            </div>
        );
    }
    const error = !rest.loading && rest.error;
    const retry = (
        <Button look="small" onClick={rest.reload}>
            {t.common.retry}
        </Button>
    );
    return (
        <Note tone={error ? "amber" : "grey"} action={error && retry}>
            {t.everyday.covers(covered)} {error ? describeError(error) : t.everyday.readsRest}
        </Note>
    );
}
