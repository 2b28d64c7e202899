/** Says which invocations a view covers: only the newest while the others are being read, or all at some time. */
import type { ComponentChildren } from "preact";
import type { Previewed } from "../data/previewed";
import { isLimited } from "../data/session";
import { messages } from "../i18n";
import { Age } from "./age";
import { Button, Note } from "./basics";
import { describeError } from "./loaded";

/** `children` are further sentences about a view that covers all. */
export function Coverage({ of: view, children }: { of: Previewed<unknown>; children?: ComponentChildren }) {
    const t = messages.value;
    const { covered, rest } = view;
    const coversAll = isLimited() ? t.everyday.coversGranted : t.everyday.coversAll;
    if (covered === null) {
        return (
            <Age of={view} text={coversAll}>
                {children}
            </Age>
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
