/** The rows of a result. Scrolls in both directions and draws only the visible rows. */
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { Button, CopyButton } from "../../components/basics";
import { Dialog } from "../../components/dialog";
import { moveFocus } from "../../components/menu";
import type { Result, Row, Value } from "../../data/sql";
import { messages } from "../../i18n";
import { formatNumber } from "../../lib/format";
import { Link } from "../../lib/router";
import { textOf } from "./export";

const rowHeight = 32;
/** Rows beyond the visible ones, so that fast scrolling shows no gaps. */
const margin = 12;

export function Grid({ result: { columns, rows } }: { result: Result }) {
    const t = messages.value.sql;
    const root = useRef<HTMLDivElement>(null);
    const [first, setFirst] = useState(0);
    const [opened, setOpened] = useState<number | null>(null);
    const sizes = useMemo(() => sizesOf(columns, rows), [columns, rows]);
    useLayoutEffect(() => {
        root.current?.scrollTo(0, 0);
        setFirst(0);
    }, [rows]);
    const from = Math.max(first - margin, 0);
    const to = first + Math.ceil(innerHeight / rowHeight) + margin;
    const openedRow = opened === null ? undefined : rows[opened];
    return (
        <>
            <div
                ref={root}
                class="grid"
                role="table"
                aria-label={t.result}
                aria-rowcount={rows.length + 1}
                tabIndex={0}
                style={sizes}
                onScroll={(event) => setFirst(Math.floor(event.currentTarget.scrollTop / rowHeight))}
                onKeyDown={(event) => {
                    if ((event.target as HTMLElement).matches("button")) moveFocus(event, root.current, "button");
                }}
            >
                <div class="head" role="row">
                    <span role="columnheader" class="end" title={t.row}>
                        #
                    </span>
                    {columns.map((column) => (
                        <span key={column} role="columnheader" class={isNumeric(column, rows) ? "end" : undefined}>
                            {column}
                        </span>
                    ))}
                </div>
                <div
                    role="rowgroup"
                    style={{
                        paddingTop: `${from * rowHeight}px`,
                        paddingBottom: `${Math.max(rows.length - to, 0) * rowHeight}px`,
                    }}
                >
                    {rows.slice(from, to).map((row, index) => (
                        <div key={from + index} role="row" aria-rowindex={from + index + 2}>
                            <span role="cell">
                                <button type="button" title={t.openRow} onClick={() => setOpened(from + index)}>
                                    {formatNumber(from + index + 1)}
                                </button>
                            </span>
                            {columns.map((column) => (
                                <Cell key={column} value={row[column]} />
                            ))}
                        </div>
                    ))}
                </div>
            </div>
            {openedRow && (
                <RowDialog
                    title={t.rowNumber(formatNumber((opened ?? 0) + 1))}
                    row={openedRow}
                    columns={columns}
                    onClose={() => setOpened(null)}
                />
            )}
        </>
    );
}

/** Longer values are in the details of their row. */
const maxCellLength = 300;

function Cell({ value }: { value: Value }) {
    if (value === null || value === undefined) {
        return (
            <span role="cell" class="null">
                null
            </span>
        );
    }
    const text = textOf(value).slice(0, maxCellLength);
    return (
        <span role="cell" class={typeof value === "number" ? "end" : undefined} title={text}>
            <Linked text={text} />
        </span>
    );
}

/** Ids of invocations and deployments lead to their pages. */
function Linked({ text }: { text: string }) {
    const page = /^inv_\w+$/.test(text) ? "invocations" : /^dp_\w+$/.test(text) ? "deployments" : null;
    if (!page) return <>{text}</>;
    return (
        <Link class="link" to={[page, text]}>
            {text}
        </Link>
    );
}

const sampled = 100;

/** The widths of the columns, by the longest value of the first rows. Each row is a grid of its own, so all need the same. */
function sizesOf(columns: string[], rows: Row[]) {
    const lengths = columns.map((column) => {
        const values = rows.slice(0, sampled).map((row) => textOf(row[column] ?? "null").length);
        return Math.min(Math.max(column.length, 4, ...values), 44);
    });
    const sum = lengths.reduce((sum, length) => sum + length, 0);
    return {
        "--tracks": lengths.map((length) => `minmax(calc(${length}ch + 24px), ${length}fr)`).join(" "),
        "--width": `calc(${sum}ch + ${24 * lengths.length + 56}px)`,
    };
}

const isNumeric = (column: string, rows: Row[]) =>
    typeof rows.find((row) => row[column] !== undefined)?.[column] === "number";

interface RowDialogProps {
    title: string;
    row: Row;
    columns: string[];
    onClose: () => void;
}

function RowDialog({ title, row, columns, onClose }: RowDialogProps) {
    const t = messages.value.common;
    return (
        <Dialog
            title={title}
            onClose={onClose}
            onSubmit={onClose}
            footer={
                <>
                    <CopyButton text={() => JSON.stringify(row, null, 2)}>{t.copy}</CopyButton>
                    <Button type="submit" autofocus>
                        {t.close}
                    </Button>
                </>
            }
        >
            <dl class="row-values" tabIndex={0}>
                {columns
                    .filter((column) => row[column] !== undefined && row[column] !== null)
                    .map((column) => (
                        <div key={column}>
                            <dt>{column}</dt>
                            <dd class="lines">
                                <Linked text={textOf(row[column])} />
                            </dd>
                        </div>
                    ))}
            </dl>
        </Dialog>
    );
}
