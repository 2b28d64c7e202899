/** Triggers, pauses, resumes and deletes a schedule. */
import { useState } from "preact/hooks";
import { Button } from "../../components/basics";
import { confirm, toast } from "../../components/dialog";
import { Field, FormDialog } from "../../components/form-dialog";
import { describeError } from "../../components/loaded";
import { type Schedule, pause, remove, resume, trigger } from "../../data/schedules";
import { messages } from "../../i18n";
import { Link, navigate, to } from "../../lib/router";

export function Actions({ schedule: { name, paused } }: { schedule: Schedule }) {
    const t = messages.value.schedules;
    const [asksForNote, askForNote] = useState(false);
    const [busy, setBusy] = useState(false);
    const attempt = async (action: () => Promise<void>) => {
        setBusy(true);
        try {
            await action();
        } catch (error) {
            toast(describeError(error as Error), "red");
        }
        setBusy(false);
    };
    const start = async () => {
        const id = await trigger(name);
        toast(
            <>
                {t.triggered}{" "}
                <Link class="link" to={["invocations", id]}>
                    {messages.value.invocation.openNew}
                </Link>
            </>,
        );
    };
    const restart = async () => {
        await resume(name);
        toast(t.resumed(name));
    };
    const ask = async () => {
        const title = t.deleteTitle(name);
        if (!(await confirm({ title, text: t.deleteText, action: t.delete, danger: true }))) return;
        await attempt(async () => {
            await remove(name);
            toast(t.deleted(name));
            navigate(to(["schedules"]), { replace: true });
        });
    };
    return (
        <div class="row wrap">
            <Button icon="run" disabled={busy} onClick={() => attempt(start)}>
                {t.trigger}
            </Button>
            {paused ? (
                <Button icon="play" look="primary" disabled={busy} onClick={() => attempt(restart)}>
                    {t.resume}
                </Button>
            ) : (
                <Button icon="pause" disabled={busy} onClick={() => askForNote(true)}>
                    {t.pause}
                </Button>
            )}
            <Button icon="trash" look="danger" disabled={busy} onClick={ask}>
                {t.delete}
            </Button>
            {asksForNote && <PauseDialog name={name} onClose={() => askForNote(false)} />}
        </div>
    );
}

function PauseDialog({ name, onClose }: { name: string; onClose: () => void }) {
    const t = messages.value.schedules;
    const [note, setNote] = useState("");
    const submit = async () => {
        await pause(name, note);
        toast(t.pausedToast(name));
    };
    return (
        <FormDialog title={t.pauseTitle(name)} action={t.pause} onClose={onClose} onSubmit={submit}>
            <p class="muted">{t.pauseText}</p>
            <Field label={t.note} hint={t.noteHint}>
                <input class="field" autofocus value={note} onInput={(event) => setNote(event.currentTarget.value)} />
            </Field>
        </FormDialog>
    );
}
