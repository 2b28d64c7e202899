/**
 * Shows bytes that a user's code wrote: JSON, text, or hexadecimal.
 *
 * Only the first 64 kB are loaded and drawn, but a copy and a download have all. Everything is drawn as text.
 */
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { messages } from "../i18n";
import { formatBytes } from "../lib/format";
import { useResource } from "../lib/resource";
import { type Shown, toCopied, toShown } from "../values/forms";
import { tokens } from "../values/json";
import type { Payload } from "../values/payload";
import { download } from "../values/transfer";
import { Button, CopyButton } from "./basics";
import { useAttempt } from "./dialog";
import { describeError } from "./loaded";

interface PayloadViewProps {
    title: string;
    /** Tells it from another one with the same title, for screen readers. */
    label?: string;
    /** The name of a download, without an extension. */
    file: string;
    /** Identifies the bytes, so that they are loaded once. */
    id: string;
    load: (signal: AbortSignal) => Promise<Payload>;
    /** Loads the bytes again when it changes. What is shown stays until then. */
    version?: string;
}

/** Loads and shows a payload. */
export function PayloadView({ title, label = title, file, id, load, version }: PayloadViewProps) {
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
                <Content title={title} file={file} payload={data} />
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

/** Colours for more would slow the page down. */
const maxColoured = 40_000;

function Content({ title, file, payload }: { title: string; file: string; payload: Payload }) {
    const t = messages.value.payload;
    const { head, size } = payload;
    const isCut = size === null || size > head.length;
    const { form, text } = useMemo(() => toShown(head, { isCut }), [head, isCut]);
    const [wraps, setWraps] = useState(true);
    if (form === "empty") {
        return (
            <header>
                <strong>{title}</strong>
                <span>{t.empty}</span>
            </header>
        );
    }
    const hasLongLines = form !== "binary" && /.{90}/.test(text);
    const parts = form === "json" && text.length < maxColoured ? tokens(text) : [{ text, kind: "" }];
    return (
        <>
            <header>
                <strong>{title}</strong>
                <span
                    title={t.explained[form]}
                >{`${t.forms[form]} · ${size === null ? t.large : formatBytes(size)}`}</span>
                <span class="push" />
                {hasLongLines && (
                    <Button look="quiet small" onClick={() => setWraps(!wraps)}>
                        {wraps ? t.noWrap : t.wrap}
                    </Button>
                )}
                <CopyButton text={async () => toCopied(await payload.readWhole())}>
                    {form === "binary" && t.copyDigits}
                </CopyButton>
                <DownloadButton file={file} form={form} payload={payload} />
            </header>
            <pre tabIndex={0} style={{ whiteSpace: wraps && form !== "binary" ? "pre-wrap" : "pre" }}>
                {parts.map((part, index) =>
                    part.kind ? (
                        <span key={index} class={`lines ${part.kind}`}>
                            {part.text}
                        </span>
                    ) : (
                        part.text
                    ),
                )}
            </pre>
            {isCut && <footer class="muted">{t.cut(formatBytes(head.length))}</footer>}
        </>
    );
}

const extensions = { json: "json", text: "txt", escaped: "txt", binary: "bin", empty: "bin" };

function DownloadButton({ file, form, payload }: { file: string; form: Shown["form"]; payload: Payload }) {
    const [busy, attempt] = useAttempt();
    const save = async () =>
        download(await payload.readWhole(), `${file}.${extensions[form]}`, "application/octet-stream");
    const label = messages.value.payload.download;
    return <Button look="quiet small" icon="download" label={label} busy={busy} onClick={() => attempt(save)} />;
}
