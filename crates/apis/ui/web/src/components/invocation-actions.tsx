/** Asks before an action on one invocation or on many, and says what it does. */
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { type Action, type Decision, type Deployment } from "../data/invocations";
import { reactionOfCaller } from "../data/plans";
import { explain } from "../data/waiting";
import { messages } from "../i18n";
import { Option, confirm } from "./dialog";
import type { IconName } from "./icon";

export const actionIcons: Record<Action, IconName> = {
    cancel: "close",
    kill: "stop",
    "kill-as-failure": "stop",
    pause: "pause",
    resume: "play",
    restart: "restart",
    repair: "restart",
    dismiss: "check",
    purge: "trash",
};

export const isDangerous = (action: string) => ["kill", "kill-as-failure", "purge"].includes(action);

interface AskOptions {
    /** Whether a resume can choose the latest deployment. */
    offersLatest?: boolean;
    /** Text to type first. */
    typed?: string;
    /** The plan. */
    details?: ComponentChildren;
}

/** Resolves to null if the user closes the dialog. `what` names the target, such as `3 invocations`. */
export async function askBefore(
    action: Action,
    what: string,
    { offersLatest = true, typed, details }: AskOptions = {},
): Promise<{ deployment: Deployment } | null> {
    const t = messages.value.invocation;
    const latest = signal(false);
    const text = (
        <>
            {t.explain[action]}
            {action === "resume" && offersLatest && <Option label={t.latestDeployment} value={latest} />}
        </>
    );
    const yes = await confirm({
        title: t.ask(t.actions[action], what),
        text,
        details,
        // Beside "Close", a button "Cancel" could mean either.
        action: action === "cancel" ? t.confirmCancel : t.actions[action],
        danger: isDangerous(action),
        typed,
    });
    return yes ? { deployment: latest.value || action === "repair" ? "latest" : "keep" } : null;
}

/**
 * Asks again if a failed invocation has a restart that runs or has succeeded, or a caller that may have compensated.
 * Resolves to null if the user declines.
 */
export async function askIfUnwanted(id: string): Promise<Decision | null> {
    const t = messages.value.plans;
    const [link] = (await explain(id, new AbortController().signal)).links;
    const reaction = await reactionOfCaller(id);
    const doubts = new Map<string, string>();
    if (link?.superseded) doubts.set("restarted", t.superseded(link.restarted_as ?? ""));
    if (reaction) doubts.set(reaction.reason, t.callerHasReacted(reaction.facts));
    if (doubts.size === 0) return {};
    const text = [...doubts.values()].join(" ");
    const yes = await confirm({ title: t.doubt, text, action: t.accept, danger: true });
    return yes ? { accept: [...doubts.keys()].join(",") } : null;
}
