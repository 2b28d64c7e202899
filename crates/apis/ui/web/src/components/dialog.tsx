/** Questions before a change, and notices after it. `Dialogs` is in the frame once; call [`confirm`] and [`toast`]. */
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { messages } from "../i18n";
import { Button } from "./basics";
import { Checkbox, Input } from "./fields";
import { Icon } from "./icon";
import { describeError } from "./loaded";

interface DialogProps {
    title: string;
    onClose: () => void;
    onSubmit?: () => void;
    children: ComponentChildren;
    footer?: ComponentChildren;
}

/** A modal dialog. Esc closes it and returns the focus; Enter submits. */
export function Dialog({ title, onClose, onSubmit, children, footer }: DialogProps) {
    const dialog = useRef<HTMLDialogElement>(null);
    useEffect(() => {
        const element = dialog.current;
        const focused = document.activeElement as HTMLElement | null;
        element?.showModal();
        // The focus on the last button would scroll the warnings of a long dialog out of sight.
        element?.scrollTo(0, 0);
        return () => {
            element?.close();
            // The browser does not return the focus from a dialog that is removed.
            focused?.focus();
        };
    }, []);
    return (
        <dialog
            ref={dialog}
            aria-labelledby="dialog-title"
            onCancel={(event) => {
                event.preventDefault();
                onClose();
            }}
            // Browsers may skip `cancel`. This event also follows the end of this component, when nothing is left to do.
            onClose={() => dialog.current && onClose()}
            onClick={(event) => event.target === dialog.current && onClose()}
        >
            <form
                onSubmit={(event) => {
                    event.preventDefault();
                    onSubmit?.();
                }}
            >
                <h2 id="dialog-title">{title}</h2>
                {children}
                {footer && <footer>{footer}</footer>}
            </form>
        </dialog>
    );
}

export interface Question {
    title: string;
    /** What happens, in one or two sentences. */
    text: ComponentChildren;
    /** Shown below the text. */
    details?: ComponentChildren;
    /** Null if there is nothing to confirm. */
    action: string | null;
    danger?: boolean;
    /** Text to type before the action is available, for what cannot be undone. */
    typed?: string;
}

const question = signal<(Question & { answer: (yes: boolean) => void }) | null>(null);

/** Asks before a change. Resolves to false when the dialog is closed, or another question replaces it. */
export function confirm(asked: Question): Promise<boolean> {
    question.peek()?.answer(false);
    return new Promise((resolve) => {
        question.value = {
            ...asked,
            answer: (yes) => {
                question.value = null;
                resolve(yes);
            },
        };
    });
}

/** A choice within a question. */
export function Option({ label, value }: { label: string; value: { value: boolean } }) {
    return (
        <Checkbox look="option" label={label} checked={value.value} onChange={(checked) => (value.value = checked)} />
    );
}

function Confirmation({ asked }: { asked: Question & { answer: (yes: boolean) => void } }) {
    const [typed, setTyped] = useState("");
    const t = messages.value.common;
    const ready = !asked.typed || typed === asked.typed;
    return (
        <Dialog
            title={asked.title}
            onClose={() => asked.answer(false)}
            onSubmit={() => ready && asked.answer(true)}
            footer={
                <>
                    <Button onClick={() => asked.answer(false)}>{t.close}</Button>
                    {asked.action !== null && (
                        <Button
                            type="submit"
                            look={asked.danger ? "danger solid" : "primary"}
                            disabled={!ready}
                            autofocus={!asked.typed}
                        >
                            {asked.action}
                        </Button>
                    )}
                </>
            }
        >
            <p class="muted">{asked.text}</p>
            {asked.details && (
                // A link that the router follows prevents the default, and its page would open behind the dialog.
                <div class="dialog-details" onClick={(event) => event.defaultPrevented && asked.answer(false)}>
                    {asked.details}
                </div>
            )}
            {asked.typed && (
                <label class="label">
                    {t.typeToConfirm(asked.typed)}
                    <Input autofocus value={typed} onValue={setTyped} />
                </label>
            )}
        </Dialog>
    );
}

interface Toast {
    id: number;
    text: ComponentChildren;
    tone: "green" | "red";
}

const toasts = signal<Toast[]>([]);
let lastToast = 0;

/** Reports the result of an action in a corner. Errors stay until they are closed. */
export function toast(text: ComponentChildren, tone: Toast["tone"] = "green") {
    lastToast += 1;
    const id = lastToast;
    toasts.value = [...toasts.value.slice(-2), { id, text, tone }];
    if (tone === "green") setTimeout(() => dismiss(id), 5000);
}

export const toastError = (error: unknown) => toast(describeError(error as Error), "red");

/** Whether an action is in progress, and a function that runs one and reports its error. */
export function useAttempt() {
    const [busy, setBusy] = useState(false);
    const attempt = async (action: () => Promise<void>) => {
        setBusy(true);
        await action().catch(toastError);
        setBusy(false);
    };
    return [busy, attempt] as const;
}

function dismiss(id: number) {
    toasts.value = toasts.value.filter((shown) => shown.id !== id);
}

export function Dialogs() {
    const asked = question.value;
    return (
        <>
            {asked && <Confirmation key={asked.title} asked={asked} />}
            <div class="toasts" role="status">
                {toasts.value.map(({ id, text, tone }) => (
                    <div key={id} class={`toast ${tone}`}>
                        <Icon name={tone === "red" ? "warning" : "check"} />
                        <div>{text}</div>
                        <Button
                            look="quiet small"
                            icon="close"
                            label={messages.value.common.close}
                            onClick={() => dismiss(id)}
                        />
                    </div>
                ))}
            </div>
        </>
    );
}
