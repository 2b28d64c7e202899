/** Small parts of every page: buttons, badges, times, copyable text, empty states and notes. */
import type { ButtonHTMLAttributes, ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { messages } from "../i18n";
import { now } from "../lib/clock";
import { formatAge, formatCount, formatDateTime, formatRelative } from "../lib/format";
import { Icon, type IconName } from "./icon";

export type Tone = "grey" | "accent" | "green" | "red" | "amber";

type ButtonProps = Omit<ButtonHTMLAttributes<HTMLButtonElement>, "icon"> & {
    icon?: IconName;
    /** Space-separated: `primary`, `danger`, `solid`, `quiet`, `small`. */
    look?: string;
    /** For a button that shows only its icon. */
    label?: string;
    /** Whether its action is in progress. The button turns and accepts no clicks. */
    busy?: boolean;
};

export function Button({ icon, look = "", label, busy = false, disabled, children, ...rest }: ButtonProps) {
    const className = `button ${look} ${children ? "" : "icon"}`;
    return (
        <button
            type="button"
            class={className}
            aria-label={label}
            aria-busy={busy}
            title={label}
            disabled={busy || disabled}
            {...rest}
        >
            {busy ? <span class="spinner" /> : icon && <Icon name={icon} />}
            {children}
        </button>
    );
}

/** A word with a colour. `live` lets its dot pulse. */
export function Badge({ tone = "grey", live, children }: { tone?: Tone; live?: boolean; children: ComponentChildren }) {
    return <span class={`badge ${tone} ${live ? "live" : ""}`}>{children}</span>;
}

/** How long ago, with the exact time on hover. `short` is for narrow columns: `5m`. */
export function Time({ at, short }: { at: number | null; short?: boolean }) {
    if (at === null) return <span class="muted">–</span>;
    if (short) {
        return (
            <time dateTime={new Date(at).toISOString()} title={formatDateTime(at)}>
                {formatAge(Math.abs(now.value - at))}
            </time>
        );
    }
    return (
        <time dateTime={new Date(at).toISOString()} title={formatDateTime(at)} class="nowrap">
            {Math.abs(now.value - at) < 1000 ? messages.value.common.now : formatRelative(at, now.value)}
        </time>
    );
}

/** Copies a text. `children` is a visible label. */
export function CopyButton({ text, children }: { text: string | (() => string); children?: ComponentChildren }) {
    const [copied, setCopied] = useState(false);
    const t = messages.value.common;
    const copy = async () => {
        await copyText(typeof text === "string" ? text : text());
        setCopied(true);
        setTimeout(() => setCopied(false), 1500);
    };
    return (
        <Button
            look="quiet small"
            icon={copied ? "check" : "copy"}
            label={children ? undefined : copied ? t.copied : t.copy}
            onClick={copy}
        >
            {children}
        </Button>
    );
}

/** `navigator.clipboard` exists only on HTTPS and localhost. */
async function copyText(text: string) {
    if (navigator.clipboard) return navigator.clipboard.writeText(text);
    const area = document.createElement("textarea");
    area.value = text;
    // Inside an open dialog, elements outside of it cannot have the focus.
    (document.querySelector("dialog[open]") ?? document.body).append(area);
    area.select();
    document.execCommand("copy");
    area.remove();
}

/** A command for a terminal. */
export function Command({ text }: { text: string }) {
    return (
        <div class="command">
            <code class="lines" tabIndex={0}>
                {text}
            </code>
            <CopyButton text={text} />
        </div>
    );
}

interface EmptyProps {
    icon?: IconName;
    title: string;
    text?: ComponentChildren;
    command?: string;
    /** For a page that shows nothing else. */
    heading?: "h1" | "h2";
    children?: ComponentChildren;
}

/** What a view shows instead of an empty grid: what it would show, and how to get there. */
export function Empty({ icon = "info", title, text, command, heading: Heading = "h2", children }: EmptyProps) {
    return (
        <div class="empty">
            <Icon name={icon} size={24} />
            <Heading>{title}</Heading>
            {text && <p>{text}</p>}
            {command && <Command text={command} />}
            {children}
        </div>
    );
}

export function Note({
    tone = "grey",
    children,
    action,
}: {
    tone?: Tone;
    children: ComponentChildren;
    action?: ComponentChildren;
}) {
    return (
        <div class={`note ${tone}`} role={tone === "red" ? "alert" : undefined}>
            <Icon name={tone === "red" || tone === "amber" ? "warning" : "info"} />
            <div>{children}</div>
            {action}
        </div>
    );
}

interface ChipsProps<Value extends string> {
    label: string;
    value: Value;
    choices: { value: Value; label: string; count?: number }[];
    onChange: (value: Value) => void;
}

export function Chips<Value extends string>({ label, value, choices, onChange }: ChipsProps<Value>) {
    return (
        <div class="chips" role="group" aria-label={label}>
            {choices.map((choice) => (
                <button
                    type="button"
                    key={choice.value}
                    class="chip"
                    aria-pressed={choice.value === value}
                    onClick={() => onChange(choice.value)}
                >
                    {choice.label}
                    {choice.count !== undefined && <span class="count">{formatCount(choice.count)}</span>}
                </button>
            ))}
        </div>
    );
}

/** Text of the server, in which backticks mark commands and options. */
export function Prose({ text }: { text: string }) {
    return <>{text.split("`").map((part, index) => (index % 2 === 1 ? <code key={index}>{part}</code> : part))}</>;
}
