// A DNS server for the network namespace of `tests/it/runners/clients.rs`. The arguments are a name, and the address and
// port in its A and SRV records. No other name exists.
//
// Prints `listening`, and then `query TYPE NAME` for each query.
import { createSocket } from "node:dgram";

const [known, address, port] = process.argv.slice(2);
const TYPES = { 1: "A", 28: "AAAA", 33: "SRV" };
const HEADER_BYTES = 12;
const short = (number) => [number >> 8, number & 255];

const socket = createSocket("udp4", (query, peer) => {
  const labels = [];
  let at = HEADER_BYTES;
  for (; query[at]; at += query[at] + 1) labels.push(query.toString("ascii", at + 1, at + 1 + query[at]));
  const [name, type] = [labels.join(".").toLowerCase(), query.readUInt16BE(at + 1)];
  console.log(`query ${TYPES[type] ?? type} ${name}`);

  const records = {
    A: address.split(".").map(Number),
    SRV: [...short(0), ...short(0), ...short(port), ...query.subarray(HEADER_BYTES, at + 1)],
  };
  const data = name === known && records[TYPES[type]];
  // The name of the answer points to that of the question. Its class is IN, and it lives for a minute.
  const answer = data ? [0xc0, HEADER_BYTES, ...short(type), 0, 1, 0, 0, 0, 60, ...short(data.length), ...data] : [];
  const flags = name === known ? 0x8580 : 0x8583;
  const header = [query.readUInt16BE(0), flags, 1, data ? 1 : 0, 0, 0].flatMap(short);
  socket.send(Buffer.from([...header, ...query.subarray(HEADER_BYTES, at + 5), ...answer]), peer.port, peer.address);
});
socket.bind(53, "127.0.0.1", () => console.log("listening"));
