/** Creates a schedule. Its page then shows the next runs. */
import { useState } from "preact/hooks";
import { Chips } from "../../components/basics";
import { toast } from "../../components/dialog";
import { Field, FormDialog } from "../../components/form-dialog";
import { HandlerSelect, handlerChoices } from "../../components/handler-select";
import { create } from "../../data/schedules";
import { useServices } from "../../data/services";
import { messages } from "../../i18n";
import { hasCode } from "../../lib/api";
import { navigate, to } from "../../lib/router";
import { syntaxError } from "../../values/json";

const kinds = ["cron", "interval"] as const;

const defaults = () => ({
    name: "",
    key: "",
    payload: "",
    cron: "0 9 * * *",
    zone: Intl.DateTimeFormat().resolvedOptions().timeZone,
    interval: "1h",
});

export function NewDialog({ onClose }: { onClose: () => void }) {
    const { schedules: t, invocations, invocation } = messages.value;
    const choices = handlerChoices(useServices().data ?? []);
    const [target, setTarget] = useState("");
    const [kind, setKind] = useState<(typeof kinds)[number]>("cron");
    const [fields, setFields] = useState(defaults);
    const chosen = choices.find(({ name }) => name === target) ?? choices[0];
    const hasKey = chosen !== undefined && chosen.service.ty !== "Service";
    const bind = (name: keyof typeof fields) => ({
        value: fields[name],
        spellcheck: false,
        onInput: (event: { currentTarget: { value: string } }) =>
            setFields({ ...fields, [name]: event.currentTarget.value }),
    });
    const submit = async () => {
        if (!chosen) return;
        const name = fields.name.trim();
        const times =
            kind === "cron" ? { cron: [fields.cron], time_zone: fields.zone.trim() } : { interval: fields.interval };
        const key = (hasKey && fields.key) || undefined;
        const draft = { service: chosen.service.name, handler: chosen.handler.name, key, ...times };
        await create(name, draft, checked(fields.payload.trim())).catch((error: Error) => {
            throw hasCode(error, "version-conflict") ? new Error(t.exists(name)) : error;
        });
        toast(t.created(name));
        navigate(to(["schedules", name]));
    };
    return (
        <FormDialog title={t.add} action={t.create} onClose={onClose} onSubmit={submit}>
            <Field label={t.name}>
                <input class="field" required autofocus pattern=".*\S.*" {...bind("name")} />
            </Field>
            <HandlerSelect choices={choices} value={chosen?.name} onChange={setTarget} />
            {hasKey && (
                <Field label={invocations.key}>
                    <input class="field" required={chosen.handler.ty !== "Workflow"} {...bind("key")} />
                </Field>
            )}
            <Field label={invocation.input} hint={t.payloadHint}>
                <textarea class="field mono" rows={2} {...bind("payload")} />
            </Field>
            <Chips
                label={t.times}
                value={kind}
                choices={kinds.map((value) => ({ value, label: t.kinds[value] }))}
                onChange={setKind}
            />
            {kind === "cron" ? (
                <>
                    <Field label={t.cron} hint={t.cronHint}>
                        <input class="field mono" required {...bind("cron")} />
                    </Field>
                    <Field label={t.zone}>
                        <input class="field" required {...bind("zone")} />
                    </Field>
                </>
            ) : (
                <Field label={t.interval} hint={messages.value.traffic.everyHint}>
                    <input class="field" required {...bind("interval")} />
                </Field>
            )}
        </FormDialog>
    );
}

function checked(payload: string): string {
    const error = payload && syntaxError(payload);
    if (error) throw new Error(messages.value.service.invalidJson(error));
    return payload;
}
