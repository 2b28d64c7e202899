/** Results as files and for the clipboard. */
import type { Result, Row, Value } from "../../data/sql";

export type Format = "json" | "csv";

export function toText({ columns, rows, json }: Result, format: Format): string {
    if (format === "json") return json.length === 0 ? "[]\n" : `[\n${json.join(",\n")}\n]\n`;
    const line = (cells: string[]) => `${cells.join(",")}\r\n`;
    const cells = (row: Row) => columns.map((column) => csvCell(row[column]));
    return line(columns.map(csvCell)) + rows.map((row) => line(cells(row))).join("");
}

/** Spreadsheets run texts that begin like a formula, and handlers write these texts. */
function csvCell(value: Value): string {
    if (value === null || value === undefined) return "";
    const text = textOf(value);
    const safe = typeof value === "string" && /^[=+\-@\t\r]/.test(text) ? `'${text}` : text;
    return /[",\r\n]/.test(safe) ? `"${safe.replaceAll('"', '""')}"` : safe;
}

export const textOf = (value: Value): string => (typeof value === "object" ? JSON.stringify(value) : String(value));
