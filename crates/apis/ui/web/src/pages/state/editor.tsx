/** Edits an entry. If it changed in the meantime, both values are shown and nothing is overwritten. */
import { useEffect, useState } from "preact/hooks";
import { Button, Note, Prose } from "../../components/basics";
import { toast } from "../../components/dialog";
import { Input, TextArea } from "../../components/fields";
import { describeError } from "../../components/loaded";
import { PayloadView } from "../../components/payload";
import { type Place, type Stored, change, getValue } from "../../data/state";
import { messages } from "../../i18n";
import { InvalidEscape, fromEdited, toEdited } from "../../values/forms";
import { isJson } from "../../values/json";
import { fromBytes } from "../../values/payload";

type Phase =
    { kind: "editing"; error?: Error } | { kind: "saving"; waits: boolean } | { kind: "conflict"; current: Stored };

interface EditorProps {
    place: Place;
    /** Null for a new entry. */
    name: string | null;
    before: Stored;
    /** Called with the name of the entry that was saved, if one was. */
    onClose: (saved: string | null) => void;
}

export function Editor({ place, name: given, before, onClose }: EditorProps) {
    const t = messages.value.state;
    const [original] = useState(() => toEdited(before.bytes ?? new Uint8Array()));
    const [name, setName] = useState(given ?? "");
    const [text, setText] = useState(original.text);
    const [phase, setPhase] = useState<Phase>({ kind: "editing" });
    const [leaving] = useState(() => new AbortController());
    useEffect(() => () => leaving.abort(), []);
    // Most handlers read JSON, so a new entry should be that.
    const lacksJson = (given === null || isJson(original.text)) && text !== "" && !isJson(text);
    const after = () => fromEdited({ form: original.form, text });
    const save = async ({ version }: Stored) => {
        setPhase({ kind: "saving", waits: false });
        try {
            const onWait = () => setPhase({ kind: "saving", waits: true });
            const isSaved = await change(place, { name, version, bytes: after() }, onWait, leaving.signal);
            if (!isSaved) return setPhase({ kind: "conflict", current: await getValue(place, name) });
            toast(t.saved(name));
            onClose(name);
        } catch (error) {
            const shown = error instanceof InvalidEscape ? new Error(t.invalidEscape(error.message)) : (error as Error);
            if (!leaving.signal.aborted) setPhase({ kind: "editing", error: shown });
        }
    };
    if (phase.kind === "conflict") {
        return (
            <Conflict
                isNew={given === null}
                name={name}
                current={phase.current.bytes}
                own={after()}
                onKeep={() => onClose(null)}
                onOverwrite={() => save(phase.current)}
            />
        );
    }
    return (
        <form
            class="body stack"
            onSubmit={(event) => {
                event.preventDefault();
                save(before);
            }}
        >
            {given === null && (
                <label class="label">
                    {t.name}
                    <Input required autofocus value={name} onValue={setName} />
                </label>
            )}
            <label class="label">
                {messages.value.invocation.value}
                <TextArea
                    rows={Math.max(text.split("\n", 23).length + 1, 6)}
                    autofocus={given !== null}
                    disabled={phase.kind === "saving"}
                    value={text}
                    onValue={setText}
                />
            </label>
            <p class="muted">
                <Prose text={t.forms[original.form]} />
            </p>
            {lacksJson && <Note tone="amber">{t.notJson}</Note>}
            {phase.kind === "editing" && phase.error && <Note tone="red">{describeError(phase.error)}</Note>}
            {phase.kind === "saving" && phase.waits && <Note>{t.queued}</Note>}
            <div class="row">
                <Button type="submit" look="primary" disabled={phase.kind === "saving"}>
                    {t.save}
                </Button>
                <Button onClick={() => onClose(null)}>
                    {phase.kind === "saving" ? messages.value.common.close : messages.value.common.cancel}
                </Button>
            </div>
        </form>
    );
}

interface ConflictProps {
    name: string;
    /** The user has added the entry. */
    isNew: boolean;
    current: Uint8Array | null;
    own: Uint8Array;
    onKeep: () => void;
    onOverwrite: () => void;
}

function Conflict({ name, isNew, current, own, onKeep, onOverwrite }: ConflictProps) {
    const t = messages.value.state;
    const [id] = useState(() => Date.now());
    return (
        <div class="body stack">
            <Note tone="amber">{isNew ? t.exists : t.conflict}</Note>
            <div class="payloads">
                {current ? (
                    <PayloadView
                        title={t.current}
                        file={name}
                        id={`conflict:${id}:current`}
                        load={async () => fromBytes(current)}
                    />
                ) : (
                    <p class="muted">{t.currentlyNone}</p>
                )}
                <PayloadView title={t.own} file={name} id={`conflict:${id}:own`} load={async () => fromBytes(own)} />
            </div>
            <div class="row wrap">
                <Button look="primary" onClick={onKeep}>
                    {t.keepCurrent}
                </Button>
                <Button look="danger" onClick={onOverwrite}>
                    {t.overwrite}
                </Button>
            </div>
        </div>
    );
}
