/** Adds or changes a rule. */
import { useState } from "preact/hooks";
import { toast } from "../../components/dialog";
import { Checkbox, Input } from "../../components/fields";
import { Field, FormDialog } from "../../components/form-dialog";
import { type Rule, isPaused, saveRule } from "../../data/limits";
import { messages } from "../../i18n";
import { hasCode } from "../../lib/api";

interface RuleDialogProps {
    /** Null adds a rule. */
    rule: Rule | null;
    onClose: () => void;
    onChange: () => void;
}

export function RuleDialog({ rule, onClose, onChange }: RuleDialogProps) {
    const t = messages.value.limits;
    const [pattern, setPattern] = useState(rule?.pattern ?? "");
    const [limit, setLimit] = useState(String(rule?.concurrency ?? ""));
    const [rate, setRate] = useState(rule?.rate ?? "");
    // A timed pause can end while the dialog is open.
    const [wasPaused] = useState(rule !== null && isPaused(rule));
    const [paused, setPaused] = useState(wasPaused);
    const [description, setDescription] = useState(rule?.description ?? "");
    const [enabled, setEnabled] = useState(!rule?.disabled);
    // The pattern that the server has refused, and whether the user means it.
    const [unknown, setUnknown] = useState<string | null>(null);
    const [force, setForce] = useState(false);
    const inherits = (rule ? rule.inherits : paused) && limit === "" && rate === "";
    const save = async () => {
        const concurrency = limit === "" ? null : Number(limit);
        const draft = {
            pattern,
            concurrency,
            rate: rate || null,
            paused: paused === wasPaused ? undefined : paused,
            description,
            disabled: !enabled,
        };
        await saveRule(draft, rule, { force: force && unknown === pattern }).catch((error: Error) => {
            if (hasCode(error, "unknown-subject")) setUnknown(pattern);
            throw !rule && hasCode(error, "version-conflict") ? new Error(t.exists(pattern)) : error;
        });
        toast(t.saved(pattern));
        onChange();
    };
    return (
        <FormDialog title={rule ? t.editTitle(pattern) : t.add} action={t.save} onClose={onClose} onSubmit={save}>
            {!rule && (
                <Field label={t.pattern} hint={t.patternHint}>
                    <Input
                        look="mono"
                        required
                        autofocus
                        value={pattern}
                        onValue={(value) => setPattern(value.trim())}
                    />
                </Field>
            )}
            <Field label={t.concurrency} hint={inherits ? t.inheritedHint : t.concurrencyHint}>
                <Input type="number" min="1" autofocus={rule !== null} value={limit} onValue={setLimit} />
            </Field>
            <Field label={t.rate} hint={inherits ? t.inheritedHint : t.rateHint}>
                <Input value={rate} onValue={(value) => setRate(value.trim())} />
            </Field>
            <Field label={t.description}>
                <Input value={description} onValue={setDescription} />
            </Field>
            <Checkbox label={t.paused} checked={paused} onChange={setPaused} />
            <Checkbox label={t.enabled} checked={enabled} onChange={setEnabled} />
            {unknown === pattern && <Checkbox label={t.force} checked={force} onChange={setForce} />}
        </FormDialog>
    );
}
