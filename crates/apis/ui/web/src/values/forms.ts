/**
 * The forms in which bytes are shown, copied and edited. Start at [`toShown`] and [`toEdited`].
 *
 * A text field changes line ends and hides some characters. A value with any of them is therefore written with escapes,
 * so that [`fromEdited`] returns each byte that the user has not touched.
 */
import { codeOf, invisible } from "../lib/text";
import { compact, indent, isJson } from "./json";

/** `json` is indented, and stored without spaces. `text` is stored as it is. */
export interface Edited {
    form: "json" | "text" | "escaped";
    text: string;
}

export interface Shown {
    form: Edited["form"] | "binary" | "empty";
    text: string;
}

const encoder = new TextEncoder();

/** Null unless the bytes are UTF-8. Those of a cut value can end within a character. */
function decode(bytes: Uint8Array, { isCut = false } = {}): string | null {
    try {
        return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes, { stream: isCut });
    } catch {
        return null;
    }
}

/** Null for a binary value. Controls other than spaces and the escape of terminals do not occur in texts. */
function textOf(bytes: Uint8Array, { isCut = false } = {}): string | null {
    const text = decode(bytes, { isCut });
    return text === null || /[\0-\x08\x0e-\x1a\x1c-\x1f]/.test(text) ? null : text;
}

const toHex = (byte: number) => byte.toString(16).padStart(2, "0");

function escapeCharacter(character: string): string {
    if (character === "\n" || character === "\t") return character;
    if (character === "\r") return "\\r";
    return character < "\x80" ? `\\x${toHex(character.charCodeAt(0))}` : codeOf(character);
}

const escapeText = (text: string) => text.replaceAll("\\", "\\\\").replace(invisible, escapeCharacter);
const escapeByte = (byte: number) => (byte < 0x80 ? escapeText(String.fromCharCode(byte)) : `\\x${toHex(byte)}`);

function asText(text: string): Edited {
    const isPlain = text.replace(invisible, escapeCharacter) === text;
    return isPlain ? { form: "text", text } : { form: "escaped", text: escapeText(text) };
}

export function toShown(bytes: Uint8Array, { isCut = false } = {}): Shown {
    if (bytes.length === 0) return { form: "empty", text: "" };
    const text = textOf(bytes, { isCut });
    if (text === null) return { form: "binary", text: hexDump(bytes) };
    return !isCut && isJson(text) ? { form: "json", text: indent(text) } : asText(text);
}

/** The clipboard takes only text, so a binary value is copied as hexadecimal digits. */
export const toCopied = (bytes: Uint8Array): string => textOf(bytes) ?? Array.from(bytes, toHex).join("");

export function toEdited(bytes: Uint8Array): Edited {
    const text = decode(bytes);
    if (text === null) return { form: "escaped", text: Array.from(bytes, escapeByte).join("") };
    return isJson(text) && compact(text) === text ? { form: "json", text: indent(text) } : asText(text);
}

/** Thrown by [`fromEdited`]. The message is the escape. */
export class InvalidEscape extends Error {}

export function fromEdited({ form, text }: Edited): Uint8Array {
    if (form !== "escaped") return encoder.encode(form === "json" && isJson(text) ? compact(text) : text);
    const parts = text.match(/[^\\]+|\\x[\da-fA-F]{2}|\\u[\da-fA-F]{4}|\\.?/gsu) ?? [];
    return Uint8Array.from(parts.flatMap(unescape));
}

const simpleEscapes = new Map([
    ["\\\\", "\\"],
    ["\\n", "\n"],
    ["\\r", "\r"],
    ["\\t", "\t"],
]);

function unescape(part: string): number[] {
    if (!part.startsWith("\\")) return [...encoder.encode(part)];
    const code = Number.parseInt(part.slice(2), 16);
    if (part.startsWith("\\x") && part.length > 2) return [code];
    const character = part.startsWith("\\u") && part.length > 2 ? String.fromCharCode(code) : simpleEscapes.get(part);
    if (character === undefined || /\p{Surrogate}/u.test(character)) throw new InvalidEscape(part);
    return [...encoder.encode(character)];
}

const bytesPerLine = 16;

function hexDump(bytes: Uint8Array): string {
    const lines: string[] = [];
    for (let at = 0; at < bytes.length; at += bytesPerLine) {
        const part = [...bytes.subarray(at, at + bytesPerLine)];
        const digits = part.map(toHex).join(" ");
        const text = part.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : "·")).join("");
        lines.push(`${at.toString(16).padStart(6, "0")}  ${digits.padEnd(3 * bytesPerLine - 1)}  ${text}`);
    }
    return lines.join("\n");
}

/** The value of a header. `fetch` sends each character as one byte, and the ingress reads UTF-8. */
export const toHeader = (text: string): string => String.fromCharCode(...encoder.encode(text));
