/**
 * A text field with line numbers and colours.
 *
 * The coloured text lies below a transparent text field and gives it its size, so that both scroll as one.
 */
import type { RefObject } from "preact";
import { useMemo } from "preact/hooks";
import type { SqlError } from "../../data/sql";
import { messages } from "../../i18n";
import { highlight } from "./highlight";

interface EditorProps {
    text: string;
    input: RefObject<HTMLTextAreaElement | null>;
    error: SqlError | null;
    onInput: (text: string) => void;
    onRun: () => void;
}

export function Editor({ text, input, error, onInput, onRun }: EditorProps) {
    const tokens = useMemo(() => highlight(text), [text]);
    const lines = text.split("\n").length;
    return (
        <div class="editor">
            <div class="numbers" aria-hidden="true">
                {Array.from({ length: lines }, (_, index) => (
                    <span key={index} class={error?.line === index + 1 ? "wrong" : undefined}>
                        {index + 1}
                    </span>
                ))}
            </div>
            <div class="text">
                {error?.line && <div class="wrong-line" style={{ "--line": error.line - 1 }} />}
                <pre class="verbatim" aria-hidden="true">
                    {tokens.map(({ text, kind }, index) =>
                        kind ? (
                            <span key={index} class={`verbatim ${kind}`}>
                                {text}
                            </span>
                        ) : (
                            text
                        ),
                    )}
                    {"\n"}
                </pre>
                <textarea
                    ref={input}
                    aria-label={messages.value.sql.query}
                    aria-invalid={error !== null}
                    aria-describedby={error ? "sql-error" : undefined}
                    wrap="off"
                    spellcheck={false}
                    autocomplete="off"
                    autocapitalize="off"
                    value={text}
                    onInput={(event) => onInput(event.currentTarget.value)}
                    onKeyDown={(event) => {
                        if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return;
                        event.preventDefault();
                        onRun();
                    }}
                />
            </div>
        </div>
    );
}

/** Selects the word at a line and column, both from 1. */
export function selectPlace(input: HTMLTextAreaElement, { line, column }: SqlError) {
    const before = input.value.split("\n").slice(0, (line ?? 1) - 1);
    const start = before.reduce((sum, text) => sum + text.length + 1, 0) + (column ?? 1) - 1;
    const length = /^\w*/.exec(input.value.slice(start))?.[0].length ?? 0;
    input.focus();
    input.setSelectionRange(start, start + length);
}
