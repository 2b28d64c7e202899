/** Resolves or rejects an awakeable for which an invocation waits. */
import { useSignal } from "@preact/signals";
import { useState } from "preact/hooks";
import { Chips } from "../../components/basics";
import { Option, toast } from "../../components/dialog";
import { Select, TextArea } from "../../components/fields";
import { Field, FormDialog } from "../../components/form-dialog";
import { refreshInvocations } from "../../data/invocations";
import { completeAwakeable } from "../../data/waiting";
import { messages } from "../../i18n";
import { isJson } from "../../values/json";

const outcomes = ["resolve", "reject"] as const;

interface AwakeableDialogProps {
    id: string;
    awakeables: string[];
    onClose: () => void;
}

export function AwakeableDialog({ id, awakeables, onClose }: AwakeableDialogProps) {
    const t = messages.value.repair;
    const [awakeable, setAwakeable] = useState(awakeables[0] ?? "");
    const [how, setHow] = useState<(typeof outcomes)[number]>("resolve");
    const [text, setText] = useState("");
    const isRaw = useSignal(false);
    const resolves = how === "resolve";
    const submit = async () => {
        // The value stays in the journal, even if the handler cannot read it.
        if (resolves && !isRaw.value && text !== "" && !isJson(text)) throw new Error(t.notJson);
        await completeAwakeable(id, awakeable, how, text);
        toast(t.completed[how]);
        refreshInvocations();
    };
    return (
        <FormDialog title={t.actions["complete-awakeable"]} action={t[how]} onClose={onClose} onSubmit={submit}>
            <Field label={t.awakeable}>
                <Select value={awakeable} choices={awakeables} onValue={setAwakeable} />
            </Field>
            <Chips
                label={t.outcome}
                value={how}
                choices={outcomes.map((value) => ({ value, label: t[value] }))}
                onChange={setHow}
            />
            <Field label={resolves ? t.value : t.reason} hint={resolves ? t.valueHint : t.reasonHint}>
                <TextArea rows={4} autofocus required={!resolves} value={text} onValue={setText} />
            </Field>
            {resolves && <Option label={t.raw} value={isRaw} />}
        </FormDialog>
    );
}
