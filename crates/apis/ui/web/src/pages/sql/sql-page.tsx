/** Runs SQL over invocations, journals, state and the cluster. The query is in the fragment of the address. */
import { signal } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";
import { Button, CopyButton, Empty, Note } from "../../components/basics";
import { describeError } from "../../components/loaded";
import { type Result, type SqlError, locate, maxRows, runSql } from "../../data/sql";
import { messages } from "../../i18n";
import { ApiError, isTemporary } from "../../lib/api";
import { now } from "../../lib/clock";
import { formatDuration, formatNumber } from "../../lib/format";
import { type Format, hasFormulas, toText } from "../../values/table";
import { download } from "../../values/transfer";
import { Editor, selectPlace } from "./editor";
import { examples } from "./examples";
import { Grid } from "./grid";
import { Sidebar } from "./sidebar";
import "./sql.css";

/** Servers and proxies do not receive the fragment, so they cannot log the query. */
const fragment = "#sql=";

function textInAddress(): string | null {
    if (!location.hash.startsWith(fragment)) return null;
    try {
        return decodeURIComponent(location.hash.slice(fragment.length));
    } catch {
        return null;
    }
}

// These stay while other pages are open.
const text = signal(examples.counts);
const result = signal<Result | null>(null);
const failure = signal<SqlError | null>(null);
const running = signal<{ since: number; controller: AbortController } | null>(null);

async function run(query: string) {
    if (query.trim() === "") return;
    running.value?.controller.abort();
    const controller = new AbortController();
    running.value = { since: Date.now(), controller };
    failure.value = null;
    try {
        const found = await runSql(query, controller.signal);
        if (!controller.signal.aborted) result.value = found;
    } catch (error) {
        if (!controller.signal.aborted) {
            const isMessage = error instanceof ApiError && !isTemporary(error);
            const message = isMessage ? (error as Error) : new Error(describeError(error as Error));
            failure.value = locate(message, query);
            result.value = null;
        }
    }
    if (running.value?.controller === controller) running.value = null;
}

function cancel() {
    running.value?.controller.abort();
    running.value = null;
}

export function SqlPage() {
    const t = messages.value.sql;
    const input = useRef<HTMLTextAreaElement>(null);
    useAddress();
    useEffect(() => {
        const onKeyDown = (event: KeyboardEvent) => {
            if (event.key === "Escape") cancel();
        };
        addEventListener("keydown", onKeyDown);
        return () => {
            removeEventListener("keydown", onKeyDown);
            cancel();
        };
    }, []);
    const insert = (name: string) => {
        const field = input.current;
        if (!field) return;
        field.setRangeText(name, field.selectionStart, field.selectionEnd, "end");
        text.value = field.value;
        field.focus();
    };
    const runExample = (query: string) => {
        text.value = query;
        run(query);
    };
    return (
        <>
            <h1 class="hidden-visually">{t.title}</h1>
            <div class="sql">
                <div class="stack">
                    <section class="card" aria-label={t.query}>
                        <Editor
                            text={text.value}
                            input={input}
                            error={failure.value}
                            onInput={(typed) => {
                                text.value = typed;
                                failure.value = null;
                            }}
                            onRun={() => run(text.value)}
                        />
                        <Toolbar />
                    </section>
                    {failure.value && (
                        <Failure
                            error={failure.value}
                            onShow={(error) => input.current && selectPlace(input.current, error)}
                        />
                    )}
                    <Results />
                </div>
                <Sidebar onExample={runExample} onInsert={insert} />
            </div>
        </>
    );
}

/** Keeps the query in the address, and takes it from there when a link is opened. */
function useAddress() {
    useEffect(() => {
        const read = () => {
            text.value = textInAddress() ?? text.value;
        };
        read();
        addEventListener("hashchange", read);
        return () => removeEventListener("hashchange", read);
    }, []);
    const query = text.value;
    useEffect(() => {
        // Browsers limit how often the address may change.
        const timer = setTimeout(() => {
            history.replaceState(history.state, "", fragment + encodeURIComponent(query));
        }, 300);
        return () => clearTimeout(timer);
    }, [query]);
}

function Toolbar() {
    const t = messages.value.sql;
    const current = running.value;
    return (
        <footer class="toolbar">
            {current ? (
                <>
                    <Button icon="stop" onClick={cancel}>
                        {t.stop}
                    </Button>
                    <span class="muted" role="status">
                        {t.running(formatDuration(Math.max(now.value - current.since, 0)))} <kbd>Esc</kbd>
                    </span>
                </>
            ) : (
                <>
                    <Button look="primary" icon="play" onClick={() => run(text.value)}>
                        {t.run}
                    </Button>
                    <span class="muted keys-hint">
                        <kbd>Ctrl</kbd> <kbd>Enter</kbd>
                    </span>
                </>
            )}
            <span class="push" />
            <CopyButton text={() => location.href}>{messages.value.invocation.copyLink}</CopyButton>
        </footer>
    );
}

function Failure({ error, onShow }: { error: SqlError; onShow: (error: SqlError) => void }) {
    const t = messages.value.sql;
    return (
        <Note
            tone="red"
            action={
                error.line !== null && (
                    <Button look="small" onClick={() => onShow(error)}>
                        {t.show}
                    </Button>
                )
            }
        >
            <div id="sql-error" class="sql-error lines">
                {error.line !== null && <strong>{t.line(error.line)} </strong>}
                {error.message}
            </div>
        </Note>
    );
}

function Results() {
    const t = messages.value.sql;
    const found = result.value;
    if (!found) {
        if (failure.value) return null;
        return (
            <section class="card">
                <Empty icon="sql" title={t.noResult} text={t.noResultText} />
            </section>
        );
    }
    const count = formatNumber(found.rows.length);
    return (
        <section class={`card ${running.value ? "stale" : ""}`} aria-label={t.result}>
            <header>
                <h2>{t.rows(found.rows.length, count)}</h2>
                <span class="muted">
                    {found.more ? t.moreRows(formatNumber(maxRows)) : formatDuration(Math.max(found.duration, 1))}
                </span>
                <span class="push" />
                {found.rows.length > 0 && <Export result={found} />}
            </header>
            {found.error && <Note tone="amber">{t.incomplete(found.error)}</Note>}
            {hasFormulas(found) && <Note>{t.formulas}</Note>}
            {found.rows.length > 0 ? <Grid result={found} /> : <Empty icon="search" title={t.empty} />}
        </section>
    );
}

const types: Record<Format, string> = { json: "application/json", csv: "text/csv" };

function Export({ result }: { result: Result }) {
    const t = messages.value.sql;
    return (
        <span class="row export">
            {(["json", "csv"] as const).map((format) => (
                <span key={format} class="row" role="group" aria-label={format.toUpperCase()}>
                    <CopyButton text={() => toText(result, format)}>{format.toUpperCase()}</CopyButton>
                    <Button
                        look="quiet small"
                        icon="download"
                        label={t.download(format.toUpperCase())}
                        onClick={() => download(toText(result, format), `abide.${format}`, types[format])}
                    />
                </span>
            ))}
        </span>
    );
}
