/** A dialog with fields. It stays open with the reason if the server rejects them. */
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { messages } from "../i18n";
import { Button, Note, Prose } from "./basics";
import { Dialog } from "./dialog";
import { describeError } from "./loaded";

interface FormDialogProps {
    title: string;
    action: string;
    onClose: () => void;
    /** Closes the dialog when it resolves. Throw an error to show its message. */
    onSubmit: () => Promise<void>;
    children: ComponentChildren;
}

export function FormDialog({ title, action, onClose, onSubmit, children }: FormDialogProps) {
    const [error, setError] = useState<Error | null>(null);
    const [busy, setBusy] = useState(false);
    const submit = async () => {
        setBusy(true);
        setError(null);
        try {
            await onSubmit();
            onClose();
        } catch (error) {
            setError(error as Error);
            setBusy(false);
        }
    };
    return (
        <Dialog
            title={title}
            onClose={onClose}
            onSubmit={() => !busy && submit()}
            footer={
                <>
                    <Button onClick={onClose}>{messages.value.common.close}</Button>
                    <Button type="submit" look="primary" busy={busy}>
                        {action}
                    </Button>
                </>
            }
        >
            {children}
            {error && (
                <Note tone="red">
                    <Prose text={describeError(error)} />
                </Note>
            )}
        </Dialog>
    );
}

interface FieldProps {
    label: string;
    /** What to enter, below the field. */
    hint?: string;
    children: ComponentChildren;
}

export function Field({ label, hint, children }: FieldProps) {
    return (
        <label class="label">
            {label}
            {children}
            {hint && <span class="hint">{hint}</span>}
        </label>
    );
}
