// Creates many invocations through the ingestion API: one stream instead of a request for each of them.
// `crates/apis/ingress-grpc/proto/ingestion.proto` describes the messages.
import assert from "node:assert/strict";
import { connect } from "node:http2";

const path = "/dev.restate.ingress.ingestion.v1.IngestionSvc/Ingest";
/** What a client may send before the first response. */
const firstWindow = 32 * 1024;
const batchBytes = 64 * 1024;

function varint(value) {
    const bytes = [];
    for (; value > 127; value = Math.floor(value / 128)) bytes.push((value % 128) | 128);
    return Buffer.from([...bytes, value]);
}

const number = (field, value) => [varint(field * 8), varint(value)];
const bytes = (field, value) => [varint(field * 8 + 2), varint(value.length), value];
const text = (field, value) => bytes(field, Buffer.from(value));

function frame(...parts) {
    const message = Buffer.concat(parts.flat());
    const head = Buffer.alloc(5);
    head.writeUInt32BE(message.length, 1);
    return Buffer.concat([head, message]);
}

/** Reads the fields of a message as `[field, value]`. Only numbers and nested messages occur. */
function* fields(message) {
    let at = 0;
    const next = () => {
        let value = 0;
        for (let factor = 1; ; factor *= 128) {
            const byte = message[at++];
            value += (byte & 127) * factor;
            if (byte < 128) return value;
        }
    };
    while (at < message.length) {
        const tag = next();
        const value = next();
        if (tag % 8 === 0) yield [Math.floor(tag / 8), value];
        else yield [Math.floor(tag / 8), message.subarray(at, (at += value))];
    }
}

/** Calls `onMessage` for each complete message of a stream. */
function receive(stream, onMessage) {
    let rest = Buffer.alloc(0);
    stream.on("data", (chunk) => {
        rest = Buffer.concat([rest, chunk]);
        while (rest.length >= 5 && rest.length >= 5 + rest.readUInt32BE(1)) {
            const end = 5 + rest.readUInt32BE(1);
            onMessage(rest.subarray(5, end));
            rest = rest.subarray(end);
        }
    });
}

/**
 * Creates `count` invocations of a handler that start after `delay` milliseconds. `ingress` is the address of a node.
 * For an object or a workflow, `keyOf` turns the number of an invocation into its key. Resolves when all are durably
 * accepted.
 */
export async function ingest(ingress, { service, handler, count, delay, keyOf }) {
    const session = connect(ingress);
    const stream = session.request({
        ":method": "POST",
        ":path": path,
        "content-type": "application/grpc",
        te: "trailers",
    });
    let window = firstWindow;
    let offset = 0;
    let committed = -1;
    const send = () => {
        while (offset < count && window > 0) {
            const records = [];
            for (let size = 0; offset < count && window > 0 && size < batchBytes; offset++) {
                const key = keyOf ? text(6, keyOf(offset)) : [];
                const record = Buffer.concat([...number(1, offset), ...key, ...number(9, delay)]);
                window -= record.length;
                size += record.length;
                records.push(frame(bytes(3, record)));
            }
            stream.write(Buffer.concat(records));
        }
        if (offset === count && !stream.writableEnded) stream.end();
    };
    receive(stream, (message) => {
        for (const [field, value] of fields(message)) {
            if (field === 1) committed = value;
            else if (field === 2) window += Object.fromEntries(fields(value))[1] ?? 0;
            else stream.destroy(new Error(`rejected: ${value.toString("latin1")}`));
        }
        send();
    });
    const ended = new Promise((resolve, reject) => stream.once("end", resolve).once("error", reject));
    const defaults = Buffer.concat([...text(4, service), ...text(5, handler)]);
    stream.write(frame(bytes(1, Buffer.concat(bytes(4, defaults)))));
    send();
    try {
        await ended;
        assert.equal(committed, count - 1, "not all invocations were accepted");
    } finally {
        session.close();
    }
}
