/**
 * A table whose rows are links.
 *
 * Columns have the widths of a CSS grid. On narrow screens only those with `narrow` are shown. Long
 * tables draw only what is visible.
 */
import type { ComponentChildren } from "preact";
import { messages } from "../i18n";
import { Link, type Query } from "../lib/router";
import { VirtualList } from "./virtual-list";

export interface Column<Row> {
    title: string;
    /** A grid track, such as `120px` or `minmax(0, 2fr)`. */
    width: string;
    /** The track on screens below 760 px. Without it the column is hidden there. */
    narrow?: string;
    align?: "end";
    cell: (row: Row) => ComponentChildren;
}

interface TableProps<Row> {
    /** What the table lists, for screen readers. */
    label: string;
    columns: Column<Row>[];
    rows: readonly Row[] | undefined;
    keyOf: (row: Row) => string;
    /** Makes each row a link. The text of the link is the first cell. */
    linkTo?: (row: Row) => { to: string[]; query?: Query };
    onEnd?: () => void;
    /** Keys of the selected rows. Adds a column of checkboxes. */
    selected?: ReadonlySet<string>;
    onSelect?: (selected: ReadonlySet<string>) => void;
}

export const rowHeight = 40;

/** `rows` may be undefined while they load: the table then has its size already. */
export function Table<Row>(props: TableProps<Row>) {
    const { label, columns, rows, keyOf, linkTo, onEnd, selected } = props;
    const checkbox = selected ? "16px " : "";
    const tracks = checkbox + columns.map((column) => column.width).join(" ");
    const narrow = checkbox + columns.flatMap((column) => column.narrow ?? []).join(" ");
    const className = (column: Column<Row>) => `td ${column.align ?? ""} ${column.narrow ? "" : "wide"}`;
    const content = (column: Column<Row>, row: Row, index: number) => {
        if (index > 0 || !linkTo) return column.cell(row);
        return (
            <Link class="cover" {...linkTo(row)}>
                {column.cell(row)}
            </Link>
        );
    };
    return (
        <div
            class="table"
            role="table"
            aria-label={label}
            aria-rowcount={rows ? rows.length + 1 : -1}
            aria-busy={!rows}
            style={{ "--columns": tracks, "--columns-narrow": narrow || tracks }}
        >
            <div class="thead" role="rowgroup">
                <div class="tr" role="row">
                    <SelectAll {...props} />
                    {columns.map((column) => (
                        <div key={column.title} class={className(column)} role="columnheader">
                            {column.title}
                        </div>
                    ))}
                </div>
            </div>
            {rows ? (
                <VirtualList
                    class="tbody"
                    role="rowgroup"
                    items={rows}
                    keyOf={keyOf}
                    height={rowHeight}
                    onEnd={onEnd}
                    render={(row, at) => (
                        <div
                            key={keyOf(row)}
                            class={`tr ${selected?.has(keyOf(row)) ? "selected" : ""}`}
                            role="row"
                            aria-rowindex={at + 2}
                        >
                            <SelectRow row={row} {...props} />
                            {columns.map((column, index) => (
                                <div key={column.title} class={className(column)} role="cell">
                                    {content(column, row, index)}
                                </div>
                            ))}
                        </div>
                    )}
                />
            ) : (
                <Placeholder columns={columns} className={className} selectable={selected !== undefined} />
            )}
        </div>
    );
}

function SelectAll<Row>({ rows = [], keyOf, selected, onSelect }: TableProps<Row>) {
    if (!selected) return null;
    const isAll = rows.length > 0 && selected.size >= rows.length;
    return (
        <div class="td check" role="columnheader">
            <input
                type="checkbox"
                aria-label={messages.value.invocations.selectAll}
                checked={isAll}
                indeterminate={selected.size > 0 && !isAll}
                onChange={() => onSelect?.(new Set(isAll ? [] : rows.map(keyOf)))}
            />
        </div>
    );
}

function SelectRow<Row>({ row, keyOf, selected, onSelect }: TableProps<Row> & { row: Row }) {
    if (!selected) return null;
    const key = keyOf(row);
    const toggle = () => {
        const next = new Set(selected);
        if (!next.delete(key)) next.add(key);
        onSelect?.(next);
    };
    return (
        <div class="td check" role="cell">
            <input
                type="checkbox"
                aria-label={messages.value.invocations.select}
                checked={selected.has(key)}
                onChange={toggle}
            />
        </div>
    );
}

interface PlaceholderProps<Row> {
    columns: Column<Row>[];
    className: (column: Column<Row>) => string;
    selectable: boolean;
}

function Placeholder<Row>({ columns, className, selectable }: PlaceholderProps<Row>) {
    return (
        <div class="tbody" aria-hidden="true">
            {[0, 1, 2, 3, 4].map((row) => (
                <div key={row} class="tr placeholder">
                    {selectable && <div />}
                    {columns.map((column) => (
                        <div key={column.title} class={className(column)}>
                            <span />
                        </div>
                    ))}
                </div>
            ))}
        </div>
    );
}
