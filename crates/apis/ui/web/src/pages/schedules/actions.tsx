/** Triggers, pauses, resumes and deletes a schedule. */
import { useState } from "preact/hooks";
import { Button } from "../../components/basics";
import { confirm, toast, useAttempt } from "../../components/dialog";
import { Input } from "../../components/fields";
import { Field, FormDialog } from "../../components/form-dialog";
import { type Schedule, pause, remove, resume, trigger } from "../../data/schedules";
import { messages } from "../../i18n";
import { Link, navigate, to } from "../../lib/router";

export function Actions({ schedule: { name, paused } }: { schedule: Schedule }) {
    const t = messages.value.schedules;
    const [asksForNote, askForNote] = useState(false);
    const [busy, attempt] = useAttempt();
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
                <Input autofocus value={note} onValue={setNote} />
            </Field>
        </FormDialog>
    );
}
