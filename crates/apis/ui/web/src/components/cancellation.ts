/** Cancels one invocation without interrupting the compensation of an earlier cancellation. Start at [`askToCancel`]. */
import { act, actOnAll } from "../data/invocations";
import { explain } from "../data/waiting";
import { messages } from "../i18n";
import { confirm, toast } from "./dialog";
import { askBefore } from "./invocation-actions";

interface Named {
    id: string;
    target: string;
}

/** Resolves to the cancellation if the user confirms it. That resolves to false if it has changed nothing. */
export async function askToCancel({ id, target }: Named): Promise<(() => Promise<boolean>) | null> {
    const t = messages.value.cancellation;
    const [link] = (await explain(id, new AbortController().signal)).links;
    if (link?.cancelled) {
        await confirm({ title: t.already, text: t.alreadyText, action: null });
        return null;
    }
    if (!(await askBefore("cancel", target))) return null;
    return async () => {
        // Unlike the route for one invocation, a batch delivers no second cancellation.
        const [refusal] = (await actOnAll([id], "cancel", "keep")).failed;
        if (refusal?.isSpared) await interrupt({ id, target }, t.isCompensation);
        else if (refusal) throw new Error(refusal.error);
        return !refusal;
    };
}

/** Asks, and then delivers a cancellation in any case. */
export async function interrupt({ id, target }: Named, reason?: string) {
    const { cancellation: t, invocation } = messages.value;
    const text = [reason, t.interruptText].filter(Boolean).join(" ");
    if (!(await confirm({ title: `${t.interrupt}: ${target}`, text, action: t.interrupt, danger: true }))) return;
    // If only its caller has cancelled it so far, the first cancellation by an operator is not delivered.
    await actOnAll([id], "cancel", "keep");
    await act(id, "cancel", "keep");
    toast(invocation.done.cancel);
}
