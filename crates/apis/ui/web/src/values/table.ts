/** The rows of a query, and their text for files and the clipboard. Start at [`tableOf`]. */
import { membersOf } from "./json";

/** `text` is the content of a string, and the JSON of anything else. */
export interface Cell {
    kind: "null" | "string" | "number" | "other";
    text: string;
}

export interface Table {
    columns: string[];
    /** Each has a cell for each column. */
    rows: Cell[][];
    /** The rows as the server wrote them. */
    json: string[];
}

export type Format = "json" | "csv";

function cellOf(json = "null"): Cell {
    if (json === "null") return { kind: "null", text: json };
    if (json.startsWith('"')) return { kind: "string", text: JSON.parse(json) as string };
    return { kind: /^-?\d/.test(json) ? "number" : "other", text: json };
}

export function tableOf(json: string[]): Table {
    const objects = json.map(membersOf);
    const columns = [...new Set(objects.flatMap((members) => [...members.keys()]))];
    const rows = objects.map((members) => columns.map((column) => cellOf(members.get(column))));
    return { columns, rows, json };
}

export function toText({ columns, rows, json }: Table, format: Format): string {
    if (format === "json") return json.length === 0 ? "[]\n" : `[\n${json.join(",\n")}\n]\n`;
    return [headOf(columns), ...rows].map((cells) => `${cells.map(csvCell).join(",")}\r\n`).join("");
}

const headOf = (columns: string[]) => columns.map((text): Cell => ({ kind: "string", text }));

/** Spreadsheets run texts that begin like a formula, and handlers write these texts. A number is harmless. */
const isFormula = ({ kind, text }: Cell) =>
    kind === "string" && /^[=+\-@\t\r]/.test(text) && !/^[+-][\d.]+$/.test(text);

/** Whether the CSV has an apostrophe before some texts. */
export const hasFormulas = ({ columns, rows }: Table): boolean =>
    [headOf(columns), ...rows].some((cells) => cells.some(isFormula));

/** An empty text has quotes, which tells it from null. */
function csvCell(cell: Cell): string {
    if (cell.kind === "null") return "";
    const text = isFormula(cell) ? `'${cell.text}` : cell.text;
    return /[",\r\n]|^$/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}
