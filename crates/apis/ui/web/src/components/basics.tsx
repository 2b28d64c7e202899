/** Small parts of every page: buttons, badges, times, copyable text, empty states and notes. */
import type { ButtonHTMLAttributes, ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { type Right, isLimited, may } from "../data/session";
import { messages } from "../i18n";
import { now } from "../lib/clock";
import { formatAge, formatCount, formatDateTime, formatRelative } from "../lib/format";
import { copy } from "../values/transfer";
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
    /** The button exists only for a user who has this right for the whole cluster. */
    needs?: Right;
};

export function Button({ icon, look = "", label, busy = false, needs, disabled, children, ...rest }: ButtonProps) {
    if (needs && !may(needs)) return null;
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

interface CopyProps {
    text: string | (() => string | Promise<string>);
    /** A visible label. */
    children?: ComponentChildren;
}

export function CopyButton({ text, children }: CopyProps) {
    const [outcome, setOutcome] = useState<"copied" | "notCopied" | null>(null);
    const t = messages.value.common;
    const onClick = async () => {
        try {
            await copy(typeof text === "string" ? text : await text());
            setOutcome("copied");
            setTimeout(() => setOutcome(null), 1500);
        } catch {
            setOutcome("notCopied");
        }
    };
    const shown = outcome === "notCopied" ? t.notCopied : children;
    const icon = outcome === null ? "copy" : outcome === "copied" ? "check" : "warning";
    return (
        <Button look="quiet small" icon={icon} label={shown ? undefined : t[outcome ?? "copy"]} onClick={onClick}>
            {shown}
        </Button>
    );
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
    /** For a list from which the server leaves out what the token does not cover. */
    isFiltered?: boolean;
    children?: ComponentChildren;
}

/** What a view shows instead of an empty grid: what it would show, and how to get there. */
export function Empty(props: EmptyProps) {
    const { icon = "info", title, text, command, heading: Heading = "h2", isFiltered, children } = props;
    return (
        <div class="empty">
            <Icon name={icon} size={24} />
            <Heading>{title}</Heading>
            {text && <p>{text}</p>}
            {isFiltered && isLimited() && <p>{messages.value.session.onlyCovered}</p>}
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
