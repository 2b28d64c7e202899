/** JSON of users. `JSON.parse` rounds numbers and reorders names, so these functions work on its text. */

declare global {
    interface JSON {
        rawJSON(text: string): object;
        isRawJSON(value: unknown): boolean;
    }
}

const string = String.raw`"[^"\\]*(?:\\.[^"\\]*)*"`;
const number = String.raw`-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?`;
const spaces = new RegExp(String.raw`(${string})|\s+`, "g");
const punctuation = new RegExp(String.raw`${string}|\{\}|\[\]|[{}[\],:]`, "g");
const literals = new RegExp(String.raw`(${string})(\s*:)?|\b(?:true|false|null)\b|${number}`, "g");

/** Why a text is not JSON. Null if it is. */
export function syntaxError(text: string): string | null {
    try {
        JSON.parse(text);
        return null;
    } catch (error) {
        return (error as Error).message;
    }
}

export const isJson = (text: string): boolean => syntaxError(text) === null;

/** Removes the spaces outside of strings. */
export const compact = (json: string): string => json.replace(spaces, "$1");

/** Deeper levels get no further indentation, which would grow with the square of the depth. */
const maxIndentation = 40;

/** Changes only the spaces outside of strings. */
export function indent(json: string): string {
    let depth = 0;
    const line = () => `\n${"  ".repeat(Math.min(depth, maxIndentation))}`;
    return compact(json).replace(punctuation, (part) => {
        if (part === "{" || part === "[") {
            depth += 1;
            return part + line();
        }
        if (part === "}" || part === "]") {
            depth -= 1;
            return line() + part;
        }
        if (part === ",") return part + line();
        return part === ":" ? ": " : part;
    });
}

/** The names of an object in their order, each with the JSON of its value. */
export function membersOf(object: string): Map<string, string> {
    const members = new Map<string, string>();
    let depth = 0;
    let start = 0;
    let name = "";
    for (const { 0: part, index } of object.matchAll(punctuation)) {
        if (depth === 1 && [":", ",", "}"].includes(part)) {
            const text = object.slice(start, index).trim();
            if (part === ":") name = JSON.parse(text) as string;
            else if (text !== "") members.set(name, text);
            start = index + 1;
        }
        if (part === "{" || part === "[") depth += 1;
        if (part === "}" || part === "]") depth -= 1;
        if (part === "{" && depth === 1) start = index + 1;
    }
    return members;
}

/** Like `JSON.parse`, but `JSON.stringify` writes each number of the result with the digits that it had. */
export function parse(json: string): unknown {
    const keepDigits = (_name: string, value: unknown, context?: { source: string }) =>
        typeof value === "number" && context ? JSON.rawJSON(context.source) : value;
    return JSON.parse(json, keepDigits);
}

export const print = (value: unknown): string => JSON.stringify(value, null, 2) ?? "null";

export type Token = { text: string; kind: "" | "name" | "string" | "literal" };

/** Splits JSON for colouring. */
export function tokens(json: string): Token[] {
    const found: Token[] = [];
    let last = 0;
    for (const match of json.matchAll(literals)) {
        if (match.index > last) found.push({ text: json.slice(last, match.index), kind: "" });
        const [whole, string, colon] = match;
        found.push({ text: whole, kind: colon ? "name" : string ? "string" : "literal" });
        last = match.index + whole.length;
    }
    found.push({ text: json.slice(last), kind: "" });
    return found;
}
