/** Numbers, times and sizes in the chosen language. */
import { computed } from "@preact/signals";
import { language } from "./preferences";

const locale = computed(() => (language.value === "zh" ? "zh-CN" : "en-GB"));

const numbers = computed(() => new Intl.NumberFormat(locale.value));
const compact = computed(() => new Intl.NumberFormat(locale.value, { notation: "compact", maximumFractionDigits: 1 }));
const clock = computed(
    () =>
        new Intl.DateTimeFormat(locale.value, {
            hour: "2-digit",
            minute: "2-digit",
            second: "2-digit",
            hourCycle: "h23",
        }),
);
const dateAndTime = computed(
    () =>
        new Intl.DateTimeFormat(locale.value, {
            year: "numeric",
            month: "short",
            day: "numeric",
            hour: "2-digit",
            minute: "2-digit",
            second: "2-digit",
            hourCycle: "h23",
        }),
);
const dates = computed(() => new Intl.DateTimeFormat(locale.value, { dateStyle: "medium" }));
const relative = computed(() => new Intl.RelativeTimeFormat(locale.value, { numeric: "always", style: "short" }));

export const formatNumber = (value: number) => numbers.value.format(value);
export const formatCount = (value: number) => (value < 10_000 ? numbers : compact).value.format(value);
export const formatShare = (share: number) => `${formatNumber(Math.round(share * 100))}%`;
export const formatDateTime = (at: number) => dateAndTime.value.format(at);

/** The local time in a time zone, such as `Europe/Berlin`. Undefined: that of the browser. */
export function formatInZone(at: number, timeZone: string | undefined): string {
    const options = {
        weekday: "short",
        year: "numeric",
        month: "short",
        day: "numeric",
        hour: "2-digit",
        minute: "2-digit",
        second: "2-digit",
        hourCycle: "h23",
    } as const;
    try {
        return new Intl.DateTimeFormat(locale.value, { ...options, timeZone }).format(at);
    } catch {
        // The browser does not know the time zone.
        return new Intl.DateTimeFormat(locale.value, options).format(at);
    }
}

/** The time, with the date unless it is today. */
export function formatTime(at: number): string {
    const today = new Date().toDateString() === new Date(at).toDateString();
    return (today ? clock : dateAndTime).value.format(at);
}

type Unit = "day" | "hour" | "minute" | "second" | "millisecond";

const units: [Unit, number][] = [
    ["day", 86_400_000],
    ["hour", 3_600_000],
    ["minute", 60_000],
    ["second", 1000],
];

const unitFormats = new Map<string, Intl.NumberFormat>();

/** Creating a format costs more than using it a thousand times. */
function inUnit(value: number, unit: Unit, digits = 0): string {
    const key = `${locale.value} ${unit} ${digits}`;
    let format = unitFormats.get(key);
    if (!format) {
        // The narrow Chinese units are a mix: `223ms` and `1.6秒`.
        const unitDisplay = language.value === "zh" ? "short" : "narrow";
        const options = { style: "unit", unit, unitDisplay, maximumFractionDigits: digits } as const;
        format = new Intl.NumberFormat(locale.value, options);
        unitFormats.set(key, format);
    }
    return format.format(value);
}

/** A duration with at most two units: `850ms`, `3.2s`, `2m 5s`, `1d 4h`. */
export function formatDuration(ms: number): string {
    const length = Math.max(0, ms);
    if (length === 0) return "0";
    if (length < 1000) return inUnit(Math.round(length), "millisecond");
    if (length < 10_000) return inUnit(length / 1000, "second", 1);
    const first = units.findIndex(([, size]) => length >= size);
    const [unit, size] = units[first] ?? ["second", 1000];
    const smaller = units[first + 1];
    if (!smaller) return inUnit(Math.floor(length / size), unit);
    const rest = Math.floor((length % size) / smaller[1]);
    const whole = inUnit(Math.floor(length / size), unit);
    return rest === 0 ? whole : `${whole} ${inUnit(rest, smaller[0])}`;
}

const symbols: Record<string, Unit> = { d: "day", h: "hour", m: "minute", s: "second", ms: "millisecond" };

/** A duration that the server has written, such as `1h 30m`, with the units of the language. */
export function translateDuration(text: string): string {
    if (language.value === "en") return text;
    return text.replace(/(\d+) ?(ms|[dhms])(?:ays?)?\b/g, (_, count: string, symbol: string) =>
        inUnit(Number(count), symbols[symbol] ?? "second"),
    );
}

/** A duration with one unit: `5m`. */
export function formatAge(ms: number): string {
    const [unit, size] = units.find(([, size]) => ms >= size) ?? ["second", 1000];
    return inUnit(Math.floor(ms / size), unit);
}

/** Beyond this, a date says more than a number of days. */
const maxRelative = 100 * 86_400_000;

/** `5 min ago`, `in 1h 55m`: what is to come is more exact. */
export function formatRelative(at: number, now: number): string {
    const difference = at - now;
    if (Math.abs(difference) > maxRelative) return dates.value.format(at);
    if (difference > 0) {
        const duration = formatDuration(Math.ceil(difference / 1000) * 1000);
        return language.value === "zh" ? `${duration}后` : `in ${duration}`;
    }
    const [unit, size] = units.find(([, size]) => Math.abs(difference) >= size) ?? ["second", 1000];
    return relative.value.format(Math.trunc(difference / size), unit as Intl.RelativeTimeFormatUnit);
}

export function formatBytes(bytes: number): string {
    const sizes = ["byte", "kilobyte", "megabyte", "gigabyte", "terabyte"];
    const power = bytes < 1000 ? 0 : Math.min(Math.floor(Math.log10(bytes) / 3), sizes.length - 1);
    const options = { style: "unit", unit: sizes[power], unitDisplay: power === 0 ? "long" : "short" } as const;
    return new Intl.NumberFormat(locale.value, { ...options, maximumFractionDigits: power === 0 ? 0 : 1 }).format(
        bytes / 1000 ** power,
    );
}

/** Milliseconds since 1970 of a timestamp in a response. */
export const parseTime = (text: string | null | undefined): number | null => (text ? Date.parse(text) : null);
