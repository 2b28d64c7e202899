/** The rows of a result. Scrolls in both directions and draws only the visible rows. */
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { Button, CopyButton } from "../../components/basics";
import { Dialog } from "../../components/dialog";
import { moveFocus } from "../../components/menu";
import { messages } from "../../i18n";
import { formatNumber } from "../../lib/format";
import { pageOf } from "../../lib/ids";
import { Link } from "../../lib/router";
import { shorten } from "../../lib/text";
import { indent } from "../../values/json";
import type { Cell, Table } from "../../values/table";

const rowHeight = 32;
/** Rows beyond the visible ones, so that fast scrolling shows no gaps. */
const margin = 12;

export function Grid({ result: { columns, rows, json } }: { result: Table }) {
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
                    {columns.map((column, index) => (
                        <span
                            key={column}
                            role="columnheader"
                            title={column}
                            class={isNumeric(index, rows) ? "end" : undefined}
                        >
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
                            {row.map((cell, column) => (
                                <CellView key={column} cell={cell} />
                            ))}
                        </div>
                    ))}
                </div>
            </div>
            {openedRow && (
                <RowDialog
                    title={t.rowNumber(formatNumber((opened ?? 0) + 1))}
                    row={openedRow}
                    json={json[opened ?? 0] ?? ""}
                    columns={columns}
                    onClose={() => setOpened(null)}
                />
            )}
        </>
    );
}

/** Longer values are in the details of their row. */
const maxCellLength = 300;

function CellView({ cell: { kind, text: whole } }: { cell: Cell }) {
    const text = shorten(whole, maxCellLength);
    return (
        <span role="cell" class={kind === "null" ? "null" : kind === "number" ? "end" : undefined} title={text}>
            <Linked text={text} />
        </span>
    );
}

/** Ids of invocations and deployments lead to their pages. */
function Linked({ text }: { text: string }) {
    const page = pageOf(text);
    if (!page) return <>{text}</>;
    return (
        <Link class="link" to={[page, text]}>
            {text}
        </Link>
    );
}

const sampled = 100;

/** The widths of the columns, by the longest value of the first rows. Each row is a grid of its own, so all need the same. */
function sizesOf(columns: string[], rows: Cell[][]) {
    const lengths = columns.map((column, index) => {
        const values = rows.slice(0, sampled).map((row) => row[index]?.text.length ?? 0);
        return Math.min(Math.max(column.length, 4, ...values), 44);
    });
    const sum = lengths.reduce((sum, length) => sum + length, 0);
    return {
        "--tracks": lengths.map((length) => `minmax(calc(${length}ch + 24px), ${length}fr)`).join(" "),
        "--width": `calc(${sum}ch + ${24 * lengths.length + 56}px)`,
    };
}

const isNumeric = (column: number, rows: Cell[][]) => rows.some((row) => row[column]?.kind === "number");

interface RowDialogProps {
    title: string;
    row: Cell[];
    json: string;
    columns: string[];
    onClose: () => void;
}

function RowDialog({ title, row, json, columns, onClose }: RowDialogProps) {
    const t = messages.value.common;
    return (
        <Dialog
            title={title}
            onClose={onClose}
            onSubmit={onClose}
            footer={
                <>
                    <CopyButton text={() => indent(json)}>{t.copy}</CopyButton>
                    <Button type="submit" autofocus>
                        {t.close}
                    </Button>
                </>
            }
        >
            <dl class="row-values" tabIndex={0}>
                {row.map(({ kind, text }, index) => (
                    <div key={index}>
                        <dt>{columns[index]}</dt>
                        <dd class={kind === "null" ? "muted" : "lines"}>
                            {kind === "string" && pageOf(text) ? <Linked text={text} /> : text}
                        </dd>
                    </div>
                ))}
            </dl>
        </Dialog>
    );
}
