/** The value of one entry, to read, edit or delete. */
import { useEffect, useState } from "preact/hooks";
import { Button, Prose } from "../../components/basics";
import { confirm, toast, toastError } from "../../components/dialog";
import { PayloadView } from "../../components/payload";
import { may } from "../../data/session";
import { type Entry, type Place, type Stored, change, getValue, loadValue, stateKey } from "../../data/state";
import { messages } from "../../i18n";
import { formatBytes } from "../../lib/format";
import { Editor } from "./editor";

/** A text field with more is too slow to type in. */
const maxEditedBytes = 2_000_000;

interface ValueProps {
    place: Place;
    entry: Entry;
    onChange: () => void;
}

export function Value({ place, entry: { name, size, version }, onChange }: ValueProps) {
    const t = messages.value;
    const [edited, setEdited] = useState<Stored | null>(null);
    const [busy, setBusy] = useState(false);
    const [leaving] = useState(() => new AbortController());
    useEffect(() => () => leaving.abort(), []);
    const isTooLarge = size > maxEditedBytes;
    const perform = async (action: () => Promise<void>) => {
        setBusy(true);
        try {
            await action();
        } catch (error) {
            if (!leaving.signal.aborted) toastError(error);
        }
        setBusy(false);
    };
    const edit = () => perform(async () => setEdited(await getValue(place, name)));
    const remove = async () => {
        const question = { title: t.state.removeTitle(name), text: t.state.removeText, action: t.state.remove };
        if (!(await confirm({ ...question, danger: true }))) return;
        await perform(async () => {
            const onWait = () => toast(t.state.queued);
            const isDeleted = await change(place, { name, version, bytes: null }, onWait, leaving.signal);
            if (isDeleted) toast(t.state.removed);
            else toast(t.state.conflict, "red");
            onChange();
        });
    };
    return (
        <section class="card">
            <header>
                <h2 class="truncate" title={name}>
                    {name}
                </h2>
                <span class="push" />
                {!edited && may("operate", place) && (
                    <>
                        <Button look="small" busy={busy} disabled={isTooLarge} onClick={edit}>
                            {t.state.edit}
                        </Button>
                        <Button
                            look="small quiet"
                            icon="trash"
                            label={t.state.remove}
                            disabled={busy}
                            onClick={remove}
                        />
                    </>
                )}
            </header>
            {edited ? (
                <Editor
                    place={place}
                    name={name}
                    before={edited}
                    onClose={() => {
                        setEdited(null);
                        onChange();
                    }}
                />
            ) : (
                <div class="body stack">
                    <PayloadView
                        title={t.invocation.value}
                        file={name}
                        id={`${stateKey(place)}:${name}`}
                        version={version}
                        load={(signal) => loadValue(place, name, signal)}
                    />
                    {isTooLarge && (
                        <p class="muted">
                            <Prose text={t.state.valueTooLarge(formatBytes(maxEditedBytes))} />
                        </p>
                    )}
                </div>
            )}
        </section>
    );
}
