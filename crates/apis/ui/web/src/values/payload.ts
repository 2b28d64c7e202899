/** Reads a value. A page draws only its beginning, and reads the rest to copy or download it. */
import { send } from "../lib/api";

export const shownBytes = 64_000;
const wholeTimeout = 60_000;

export interface Payload {
    /** The beginning, at most [`shownBytes`] long. */
    head: Uint8Array;
    /** Length of the whole, if known. */
    size: number | null;
    readWhole: () => Promise<Uint8Array>;
}

/** A payload that is in memory already. */
export function fromBytes(bytes: Uint8Array): Payload {
    return { head: bytes.subarray(0, shownBytes), size: bytes.length, readWhole: async () => bytes };
}

export const fromText = (text: string): Payload => fromBytes(new TextEncoder().encode(text));

export const bytesOf = async (body: Response | Blob): Promise<Uint8Array> => new Uint8Array(await body.arrayBuffer());

/** Reads the beginning of the value at a URL, and ends the transfer. */
export async function readPayload(url: string, signal: AbortSignal): Promise<Payload> {
    const { headers, body } = await send(url, { signal });
    const reader = body?.getReader();
    const chunks: Uint8Array<ArrayBuffer>[] = [];
    for (let read = 0; read <= shownBytes;) {
        const chunk = (await reader?.read())?.value;
        if (!chunk) return fromBytes(await bytesOf(new Blob(chunks)));
        chunks.push(chunk);
        read += chunk.length;
    }
    await reader?.cancel();
    const length = headers.has("content-encoding") ? null : headers.get("content-length");
    return {
        head: await bytesOf(new Blob(chunks).slice(0, shownBytes)),
        size: length === null ? null : Number(length),
        readWhole: async () => bytesOf(await send(url, { timeout: wholeTimeout })),
    };
}
