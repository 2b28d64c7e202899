/** Settings of a service that can be changed without a new deployment. */
import { useState } from "preact/hooks";
import { Button, Note } from "../../components/basics";
import { toast } from "../../components/dialog";
import { Checkbox, Input } from "../../components/fields";
import { describeError } from "../../components/loaded";
import { type RetryPolicy, type Service, type Settings, changeSettings } from "../../data/services";
import { may } from "../../data/session";
import { messages } from "../../i18n";
import { translateDuration } from "../../lib/format";

type Duration = Exclude<keyof Settings, "public" | "state_size_limit">;

const durations: Duration[] = [
    "idempotency_retention",
    "journal_retention",
    "workflow_completion_retention",
    "inactivity_timeout",
    "abort_timeout",
    "state_retention",
];

/** Settings that only one kind of service has. */
const kinds: Partial<Record<Duration, Service["ty"]>> = {
    workflow_completion_retention: "Workflow",
    state_retention: "VirtualObject",
};

export function SettingsCard({ service }: { service: Service }) {
    const t = messages.value.service;
    const [changes, setChanges] = useState<Partial<Settings>>({});
    const [error, setError] = useState<Error | null>(null);
    const [busy, setBusy] = useState(false);
    const change = <Name extends keyof Settings>(name: Name, value: Settings[Name]) => {
        const { [name]: _, ...others } = changes;
        setChanges(value === (service[name] ?? "") ? (others as Partial<Settings>) : { ...changes, [name]: value });
    };
    const save = async (event: Event) => {
        event.preventDefault();
        setBusy(true);
        setError(null);
        try {
            // An empty field removes the limit.
            const retention = changes.state_retention === "" && { state_retention: "0s" };
            await changeSettings(service.name, { ...changes, ...retention });
            setChanges({});
            toast(t.saved);
        } catch (error) {
            setError(error as Error);
        }
        setBusy(false);
    };
    const isChanged = Object.keys(changes).length > 0;
    const isFixed = !may("deploy", { service: service.name });
    const shown = durations.filter((name) => (kinds[name] ?? service.ty) === service.ty);
    return (
        <section class="card">
            <header>
                <h2>{t.settings}</h2>
                <span class="muted">{t.settingsHint}</span>
            </header>
            <form class="body settings" onSubmit={save}>
                <div class="settings-grid">
                    {shown.map((name) => (
                        <label key={name} class="label">
                            {t.settingNames[name]}
                            <Input
                                readOnly={isFixed}
                                value={changes[name] ?? service[name] ?? ""}
                                placeholder={name === "state_retention" ? t.unlimited : "1d"}
                                onValue={(value) => change(name, value)}
                            />
                            <small>{t.settingTexts[name]}</small>
                        </label>
                    ))}
                    {service.ty === "VirtualObject" && (
                        <label class="label">
                            {t.settingNames.state_size_limit}
                            <Input
                                readOnly={isFixed}
                                type="number"
                                min={0}
                                value={(changes.state_size_limit ?? service.state_size_limit) || ""}
                                placeholder={t.unlimited}
                                onValue={(value) => change("state_size_limit", Number(value))}
                            />
                            <small>{t.settingTexts.state_size_limit}</small>
                        </label>
                    )}
                </div>
                <Checkbox
                    look="public"
                    disabled={isFixed}
                    label={t.public}
                    checked={changes.public ?? service.public}
                    onChange={(checked) => change("public", checked)}
                />
                <p class="muted">{describeRetries(service.retry_policy)}</p>
                {error && <Note tone="red">{describeError(error)}</Note>}
                {isChanged && (
                    <div class="row">
                        <Button type="submit" look="primary" busy={busy}>
                            {t.save}
                        </Button>
                        <Button onClick={() => setChanges({})}>{t.discard}</Button>
                    </div>
                )}
            </form>
        </section>
    );
}

function describeRetries(policy: RetryPolicy): string {
    const t = messages.value.service;
    const [first, max] = [translateDuration(policy.initial_interval), translateDuration(policy.max_interval)];
    const intervals = t.retryIntervals(first, policy.exponentiation_factor, max);
    if (policy.max_attempts === null) return `${intervals} ${t.retryForever}`;
    return `${intervals} ${t.retryEnd[policy.on_max_attempts](policy.max_attempts)}`;
}
