/** Random bytes, texts, numbers and names pass through the code for values, and come out as they went in. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { InvalidEscape, fromEdited, toCopied, toEdited, toHeader, toShown } from "../src/values/forms";
import { compact, indent, membersOf, parse, print } from "../src/values/json";
import { fromBytes, readPayload, shownBytes } from "../src/values/payload";
import { hasFormulas, tableOf, toText } from "../src/values/table";

const seeds = 2000;
const encode = (text: string) => new TextEncoder().encode(text);

const pieces = [
    ...["\r\n", "\r", "\n", "\t", "   ", "\ufeff", "\u202e", "\u200b", "\u2028", "\0", "\b", "\x1b[0m", "\x7f", "\x85"],
    ...["\\", "\\r", "\\x08", "\\u0041", '"', "'", ",", ":", "{", "}", "[]", "=1", "-", "订单", "👩‍🚀", "é", "word", "7"],
];
const numbers = ["0", "-0", "1.50", "1E+400", "9007199254740993", "-12345678901234567890", "0.123456789012345678901"];
const names = ["500", "404", "constructor", "__proto__", "toString", "a.id", ""];

/** Mulberry32. */
class Random {
    constructor(private state: number) {}

    below(end: number) {
        this.state = (this.state + 0x6d2b79f5) | 0;
        let mixed = Math.imul(this.state ^ (this.state >>> 15), this.state | 1);
        mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
        return ((mixed ^ (mixed >>> 14)) >>> 0) % end;
    }

    pick = <T>(items: T[]) => items[this.below(items.length)] as T;
    some = <T>(most: number, make: () => T) => Array.from({ length: this.below(most + 1) }, make);
    text = () => this.some(6, () => this.pick(pieces)).join("");
    names = () => [...new Set(this.some(5, () => (this.below(2) ? this.pick(names) : this.text())))];

    json(depth = 0): string {
        const kind = this.below(depth < 3 ? 5 : 3);
        if (kind === 0) return this.pick(numbers);
        if (kind === 1) return JSON.stringify(this.text());
        if (kind === 2) return this.pick(["null", "true", "false"]);
        if (kind === 3) return `[${this.some(3, () => this.json(depth + 1)).join(",")}]`;
        return objectOf(this.names().map((name) => [name, this.json(depth + 1)]));
    }

    bytes() {
        const kind = this.below(4);
        if (kind === 0) return Uint8Array.from(this.some(12, () => this.below(256)));
        return encode(kind === 1 ? this.text() : kind === 2 ? this.json() : ` ${this.json()}\r\n`);
    }
}

const objectOf = (members: string[][]) =>
    `{${members.map(([name, value]) => `${JSON.stringify(name)}:${value}`).join(",")}}`;

function forEachSeed(check: (random: Random, seed: string) => void) {
    for (let seed = 0; seed < seeds; seed++) check(new Random(seed), `seed ${seed}`);
}

/** What a browser does to the text of a field. */
const throughField = (text: string) => text.replace(/\r\n?/g, "\n");

test("an edit changes only the bytes that the user has changed", () => {
    const forms = new Set<string>();
    forEachSeed((random, seed) => {
        const [before, after] = [random.bytes(), random.bytes()];
        const inJson = (word: string) => encode(`[${new Random(1).json()},"${word}"]`);
        const inBytes = (word: string) => Uint8Array.from([...before, ...encode(word), ...after]);
        for (const valueWith of [inJson, inBytes, () => before]) {
            const { form, text } = toEdited(valueWith("OLD"));
            forms.add(form);
            const edited = throughField(text).replace("OLD", "NEWER");
            assert.deepEqual(fromEdited({ form, text: edited }), valueWith("NEWER"), seed);
        }
    });
    assert.equal(forms.size, 3);
});

test("a copy and a view tell each value from all others", () => {
    forEachSeed((random, seed) => {
        const bytes = random.bytes();
        const { form, text } = toShown(bytes);
        const copied = Buffer.from(toCopied(bytes), form === "binary" ? "hex" : "utf8");
        assert.deepEqual(Uint8Array.from(copied), bytes, seed);
        if (form === "text" || form === "escaped") assert.deepEqual(fromEdited({ form, text }), bytes, seed);
        if (form === "json") assert.equal(compact(text), compact(copied.toString()), seed);
    });
});

test("JSON keeps its digits, and its names in their order", () => {
    forEachSeed((random, seed) => {
        const members = random.names().map((name) => [name, random.json()]);
        const json = objectOf(members);
        assert.deepEqual([...membersOf(json)], members, seed);
        assert.deepEqual([...membersOf(indent(json)).keys()], [...membersOf(json).keys()], seed);
        assert.equal(compact(indent(json)), json, seed);
        const list = `[${random.some(4, () => random.pick(numbers)).join(",")}]`;
        assert.equal(compact(print(parse(list))), list, seed);
    });
});

function parseCsv(csv: string): (string | null)[][] {
    const rows: (string | null)[][] = [[]];
    for (const [, quoted, plain, end] of csv.matchAll(/(?:"((?:[^"]|"")*)"|([^",\r\n]*))(,|\r\n)/gy)) {
        rows.at(-1)?.push(quoted?.replaceAll('""', '"') ?? (plain || null));
        if (end !== ",") rows.push([]);
    }
    return rows.slice(0, -1);
}

test("the rows of a query keep each column and each cell, also in files", () => {
    forEachSeed((random, seed) => {
        const columns = [...new Set(["id", ...random.names()])];
        const cells = [columns.map(() => "null"), ...random.some(3, () => columns.map(() => random.json()))];
        const json = cells.map((row) => objectOf(row.map((value, index) => [columns[index] ?? "", value])));
        const table = tableOf(json);
        assert.deepEqual(table.columns, columns, seed);
        assert.equal(compact(toText(table, "json")), `[${json.join(",")}]`, seed);
        const texts = cells.map((row) => row.map((cell) => (/^["n]/.test(cell) ? JSON.parse(cell) : cell)));
        const csv = parseCsv(toText(table, "csv"));
        if (!hasFormulas(table)) return assert.deepEqual(csv, [columns, ...texts], seed);
        const unquoted = (text: string | null) => text?.replace(/^'/, "");
        assert.deepEqual(csv.flat().map(unquoted), [columns, ...texts].flat().map(unquoted), seed);
    });
});

test("a spreadsheet runs no formula from a handler, and numbers stay numbers", () => {
    const table = tableOf([`{"a":"=1+1","b":-12345678901234567890}`, `{"a":"x,\\"y\\"","b":null}`]);
    assert.equal(toText(table, "csv"), `a,b\r\n'=1+1,-12345678901234567890\r\n"x,""y""",\r\n`);
    assert.ok(hasFormulas(table));
});

test("an unknown escape is refused", () => {
    for (const text of ["C:\\data", "end\\", "\\x8", "\\u12", "\\ud800"])
        assert.throws(() => fromEdited({ form: "escaped", text }), InvalidEscape, text);
});

test("a header carries any text as UTF-8", () => {
    assert.equal(Buffer.from(new Headers({ key: toHeader("订单-1") }).get("key") ?? "", "latin1").toString(), "订单-1");
});

test("a long value is shown in part, and copied whole", async () => {
    const random = new Random(0);
    for (const length of [0, shownBytes, shownBytes + 1, 5 * shownBytes]) {
        const bytes = Uint8Array.from({ length }, () => random.below(256));
        globalThis.fetch = async () => new Response(bytes, { headers: { "content-length": `${length}` } });
        for (const payload of [await readPayload("/value", new AbortController().signal), fromBytes(bytes)]) {
            assert.deepEqual([payload.head, payload.size], [bytes.slice(0, shownBytes), length]);
            assert.deepEqual(await payload.readWhole(), bytes);
        }
    }
});
