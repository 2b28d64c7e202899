/**
 * Shows bytes that a user's code wrote: JSON, text, or hexadecimal.
 *
 * Only the first 64 kB are loaded and drawn; the rest is a download. Everything is drawn as text.
 */
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { messages } from "../i18n";
import { formatBytes } from "../lib/format";
import { useResource } from "../lib/resource";
import { Button, CopyButton } from "./basics";
import { describeError } from "./loaded";
import { Icon } from "./icon";
import { type Payload, interpret, tokens } from "./payload-data";

interface PayloadViewProps {
    title: string;
    /** Tells it from another one with the same title, for screen readers. */
    label?: string;
    /** Identifies the bytes, so that they are loaded once. */
    id: string;
    load: (signal: AbortSignal) => Promise<Payload>;
    /** Loads the bytes again when it changes. What is shown stays until then. */
    version?: string;
}

/** Loads and shows a payload. */
export function PayloadView({ title, label = title, id, load, version }: PayloadViewProps) {
    const { data, error, reload } = useResource(`payload:${id}`, load);
    const shown = useRef(version);
    useEffect(() => {
        if (shown.current !== version) reload();
        shown.current = version;
    }, [version]);
    const t = messages.value;
    return (
        <section class="payload" aria-label={label}>
            {data ? (
                <Shown title={title} payload={data} />
            ) : (
                <header>
                    <strong>{title}</strong>
                    <span class="push">{error ? describeError(error) : t.common.loading}</span>
                    {error && (
                        <Button look="small quiet" onClick={reload}>
                            {t.common.retry}
                        </Button>
                    )}
                </header>
            )}
        </section>
    );
}

function Shown({ title, payload }: { title: string; payload: Payload }) {
    const { head, size, href } = payload;
    const whole = size !== null && size <= head.length;
    const content = useMemo(() => interpret(head, whole), [head]);
    const hasLongLines = content.kind !== "binary" && /.{90}/.test(content.text);
    const [wrap, setWrap] = useState(true);
    const t = messages.value.payload;
    const parts =
        content.kind === "json" && content.text.length < 40_000
            ? tokens(content.text)
            : [{ text: content.text, kind: "" }];
    return (
        <>
            <header>
                <strong>{title}</strong>
                <span>
                    {content.kind === "empty"
                        ? t.empty
                        : `${t.kinds[content.kind]} · ${size === null ? t.large : formatBytes(size)}`}
                </span>
                <span class="push" />
                {content.kind !== "empty" && (
                    <>
                        {hasLongLines && (
                            <Button look="quiet small" onClick={() => setWrap(!wrap)}>
                                {wrap ? t.noWrap : t.wrap}
                            </Button>
                        )}
                        <CopyButton text={content.text} />
                        <a
                            class="button quiet small icon"
                            download
                            href={href}
                            aria-label={t.download}
                            title={t.download}
                        >
                            <Icon name="download" />
                        </a>
                    </>
                )}
            </header>
            {content.kind !== "empty" && (
                <pre tabIndex={0} style={{ whiteSpace: wrap && content.kind !== "binary" ? "pre-wrap" : "pre" }}>
                    {parts.map((part, index) =>
                        part.kind ? (
                            <span key={index} class={`lines ${part.kind}`}>
                                {part.text}
                            </span>
                        ) : (
                            part.text
                        ),
                    )}
                    {!whole && <span class="muted">{`\n\n${t.cut(formatBytes(head.length))}`}</span>}
                </pre>
            )}
        </>
    );
}
