/** Filters a list by the time of creation: recently, since a deployment, or in any range. It is part of the address. */
import { useState } from "preact/hooks";
import { useDeployments } from "../data/deployments";
import { messages } from "../i18n";
import { formatRelative, formatTime, parseTime } from "../lib/format";
import { type Period, type Recent, isBounded, periodOf, recentPeriods, startOf, toAddress } from "../lib/period";
import { query, setQuery } from "../lib/router";
import { Input } from "./fields";
import { Field, FormDialog } from "./form-dialog";

const minute = 60_000;
/** Older deployments are rarely the cause of what happens now. */
const offeredDeployments = 3;

export function PeriodFilter() {
    const t = messages.value.invocations;
    const period = periodOf(query.value);
    const { data: deployments = [] } = useDeployments();
    const [isEditing, setEditing] = useState(false);
    const presets = new Map<string, string>();
    for (const last of Object.keys(recentPeriods) as Recent[]) presets.set(last, t.recent[last]);
    for (const { uri, created_at } of deployments.slice(0, offeredDeployments)) {
        const at = parseTime(created_at) ?? 0;
        presets.set(String(at), t.sinceDeployment(uri, formatRelative(at, Date.now())));
    }
    const start = period.last ?? String(period.since);
    const isCustom = isBounded(period) && (period.until !== 0 || !presets.has(start));
    const choose = (value: string) => {
        if (value === "edit") setEditing(true);
        else if (value in recentPeriods) setQuery(toAddress({ last: value as Recent }));
        else if (value !== "custom") setQuery(toAddress({ since: Number(value) }));
    };
    return (
        <>
            <select
                class={isCustom ? "field range" : "field"}
                aria-label={t.created}
                value={isCustom ? "custom" : start}
                onChange={(event) => choose(event.currentTarget.value)}
            >
                <option value={0}>{t.anyTime}</option>
                {isCustom && <option value="custom">{describePeriod(period)}</option>}
                {[...presets].map(([at, label]) => (
                    <option key={at} value={at}>
                        {label}
                    </option>
                ))}
                <option value="edit">{t.range.choose}</option>
            </select>
            {isEditing && <RangeDialog period={period} onClose={() => setEditing(false)} />}
        </>
    );
}

export function describePeriod(period: Period): string {
    const t = messages.value.invocations;
    const { until, last } = period;
    if (last && !until) return t.recent[last];
    const since = startOf(period);
    if (since && until) return `${formatTime(since)} – ${formatTime(until)}`;
    return since ? t.since(formatTime(since)) : t.before(formatTime(until));
}

/** The local time in the format of an input of the type `datetime-local`. */
function toLocal(at: number): string {
    if (at === 0) return "";
    const shifted = new Date(at - new Date(at).getTimezoneOffset() * minute);
    return shifted.toISOString().slice(0, "2000-01-01T00:00:00".length);
}

/** Without a maximum, browsers accept years of six digits. */
const timeField = { type: "datetime-local", step: 1, min: "1971-01-01T00:00", max: "9999-01-01T00:00" } as const;

function RangeDialog({ period, onClose }: { period: Period; onClose: () => void }) {
    const t = messages.value.invocations.range;
    const [from, setFrom] = useState(toLocal(startOf(period)));
    const [to, setTo] = useState(toLocal(period.until));
    const apply = async () => {
        const since = parseTime(from) ?? 0;
        const until = parseTime(to) ?? 0;
        if (until && until <= since) throw new Error(t.reversed);
        setQuery(toAddress({ since, until }));
    };
    return (
        <FormDialog title={t.title} action={t.apply} onClose={onClose} onSubmit={apply}>
            <p class="muted">{t.hint(Intl.DateTimeFormat().resolvedOptions().timeZone)}</p>
            <Field label={t.since}>
                <Input {...timeField} autofocus value={from} onValue={setFrom} />
            </Field>
            <Field label={t.until}>
                <Input {...timeField} value={to} onValue={setTo} />
            </Field>
        </FormDialog>
    );
}
