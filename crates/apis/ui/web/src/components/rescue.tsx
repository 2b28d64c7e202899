/** The way out of a journal mismatch after a deploy at the same URL. */
import { messages } from "../i18n";
import { Command } from "./basics";

/** `failed` selects the invocations that have already failed, as an ID or as `--incident ID`. */
export function Rescue({ deployment, failed }: { deployment: string; failed?: string }) {
    const t = messages.value.repair.rescue;
    return (
        <div class="stack">
            <p>{t.afterDeploy}</p>
            <Command text="abide services register URL --standby" />
            <Command text={`abide deployments move ${deployment} --to URL --incompatible-only --resume --force`} />
            {failed && <Command text={`abide invocations restart ${failed} --repair --deployment URL`} />}
            <p>{t.otherwise}</p>
        </div>
    );
}
