/** Adds or changes a rule. */
import { useState } from "preact/hooks";
import { toast } from "../../components/dialog";
import { Field, FormDialog } from "../../components/form-dialog";
import { type Rule, isPaused, saveRule } from "../../data/limits";
import { messages } from "../../i18n";
import { ApiError } from "../../lib/api";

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
    const [paused, setPaused] = useState(rule !== null && isPaused(rule));
    const [description, setDescription] = useState(rule?.description ?? "");
    const [enabled, setEnabled] = useState(!rule?.disabled);
    const save = async () => {
        const concurrency = limit === "" ? null : Number(limit);
        const draft = { pattern, concurrency, rate: rate || null, paused, description, disabled: !enabled };
        await saveRule(draft, rule).catch((error: Error) => {
            throw !rule && error instanceof ApiError && error.status === 409 ? new Error(t.exists(pattern)) : error;
        });
        toast(t.saved(pattern));
        onChange();
    };
    return (
        <FormDialog title={rule ? t.editTitle(pattern) : t.add} action={t.save} onClose={onClose} onSubmit={save}>
            {!rule && (
                <Field label={t.pattern} hint={t.patternHint}>
                    <input
                        class="field mono"
                        required
                        autofocus
                        value={pattern}
                        onInput={(event) => setPattern(event.currentTarget.value.trim())}
                    />
                </Field>
            )}
            <Field label={t.concurrency} hint={t.concurrencyHint}>
                <input
                    class="field"
                    type="number"
                    min="1"
                    autofocus={rule !== null}
                    value={limit}
                    onInput={(event) => setLimit(event.currentTarget.value)}
                />
            </Field>
            <Field label={t.rate} hint={t.rateHint}>
                <input class="field" value={rate} onInput={(event) => setRate(event.currentTarget.value.trim())} />
            </Field>
            <Field label={t.description}>
                <input
                    class="field"
                    value={description}
                    onInput={(event) => setDescription(event.currentTarget.value)}
                />
            </Field>
            <label class="row">
                <input type="checkbox" checked={paused} onChange={(event) => setPaused(event.currentTarget.checked)} />
                {t.paused}
            </label>
            <label class="row">
                <input
                    type="checkbox"
                    checked={enabled}
                    onChange={(event) => setEnabled(event.currentTarget.checked)}
                />
                {t.enabled}
            </label>
        </FormDialog>
    );
}
