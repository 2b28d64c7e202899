/** Payloads: reading the beginning of one, and deciding how its bytes are shown. */

export const shownBytes = 64_000;

export interface Payload {
    /** The beginning, at most [`shownBytes`] long. */
    head: Uint8Array;
    /** Length of the whole, if known. */
    size: number | null;
    /** Where the whole can be downloaded. */
    href: string;
}

/** Reads the beginning of a response and ends the transfer. */
export async function readHead(response: Response, href: string): Promise<Payload> {
    const length = response.headers.get("content-length");
    const compressed = response.headers.has("content-encoding");
    const reader = response.body?.getReader();
    const chunks: Uint8Array[] = [];
    let read = 0;
    let ended = false;
    while (reader && read <= shownBytes) {
        const { done, value } = await reader.read();
        if (done) {
            ended = true;
            break;
        }
        chunks.push(value);
        read += value.length;
    }
    if (!ended) await reader?.cancel();
    const all = new Uint8Array(read);
    let at = 0;
    for (const chunk of chunks) {
        all.set(chunk, at);
        at += chunk.length;
    }
    const size = ended ? read : length && !compressed ? Number(length) : null;
    return { head: all.subarray(0, shownBytes), size, href };
}

type Token = { text: string; kind: "" | "name" | "string" | "literal" };

const jsonToken = /("(?:[^"\\]|\\.)*")(\s*:)?|\b(?:true|false|null)\b|-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?/g;

/** Splits JSON text for colouring. */
export function tokens(text: string): Token[] {
    const found: Token[] = [];
    let last = 0;
    for (const match of text.matchAll(jsonToken)) {
        if (match.index > last) found.push({ text: text.slice(last, match.index), kind: "" });
        const [whole, string, colon] = match;
        found.push({ text: whole, kind: colon ? "name" : string ? "string" : "literal" });
        last = match.index + whole.length;
    }
    found.push({ text: text.slice(last), kind: "" });
    return found;
}

export type Content = { kind: "json" | "text" | "binary" | "empty"; text: string };

/** Decides how bytes are shown. `whole` is false if there are more bytes than these. */
export function interpret(bytes: Uint8Array, whole: boolean): Content {
    if (bytes.length === 0) return { kind: "empty", text: "" };
    try {
        // A cut may split a character at the end: `stream` tolerates that.
        const text = new TextDecoder("utf-8", { fatal: true }).decode(bytes, { stream: !whole });
        if (/[\0-\x08\x0e-\x1f]/.test(text)) return { kind: "binary", text: hexadecimal(bytes) };
        try {
            return { kind: "json", text: indent(text) };
        } catch {
            return { kind: "text", text };
        }
    } catch {
        return { kind: "binary", text: hexadecimal(bytes) };
    }
}

/** Indents JSON without changing its numbers, which may exceed what JavaScript can represent. */
function indent(text: string): string {
    JSON.parse(text);
    let depth = 0;
    const line = () => `\n${"  ".repeat(depth)}`;
    return text.replace(/"(?:[^"\\]|\\.)*"|\s+|[{[]\s*[}\]]|[{}[\],:]/g, (part) => {
        if (part.startsWith('"')) return part;
        if (part.trim() === "") return "";
        if (part.length > 1) return part.replace(/\s/g, "");
        if (part === "{" || part === "[") {
            depth += 1;
            return part + line();
        }
        if (part === "}" || part === "]") {
            depth -= 1;
            return line() + part;
        }
        return part === "," ? part + line() : ": ";
    });
}

/** Removes what [`indent`] adds. */
export const compact = (json: string) => json.replace(/("(?:[^"\\]|\\.)*")|\s+/g, "$1");

function hexadecimal(bytes: Uint8Array): string {
    const lines: string[] = [];
    for (let at = 0; at < Math.min(bytes.length, 4096); at += 16) {
        const part = [...bytes.subarray(at, at + 16)];
        const hex = part.map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
        const text = part.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : "·")).join("");
        lines.push(`${at.toString(16).padStart(6, "0")}  ${hex.padEnd(47)}  ${text}`);
    }
    return lines.join("\n");
}

/** A payload that is in memory already. */
export function fromBytes(bytes: Uint8Array): Payload {
    const href = URL.createObjectURL(new Blob([bytes as BlobPart], { type: "application/octet-stream" }));
    return { head: bytes.subarray(0, shownBytes), size: bytes.length, href };
}
