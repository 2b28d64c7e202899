import assert from "node:assert/strict";
import { test } from "node:test";
import { toShown } from "../src/values/forms";
import { tokens } from "../src/values/json";
import { rowAt } from "../src/components/virtual-list";
import { route, sql } from "../src/lib/api";
import { formatDuration, formatRelative, translateDuration } from "../src/lib/format";
import { language } from "../src/lib/preferences";
import { externalUrl, to } from "../src/lib/router";
import { toLine, toLines } from "../src/lib/text";
import { ticks, timeScale } from "../src/lib/time-scale";

const bytes = (text: string) => new TextEncoder().encode(text);

test("queries quote every value", () => {
    assert.equal(
        sql`select 1 where a = ${"it's"} and b in (${["x", "'); drop"]}) limit ${5}`,
        "select 1 where a = 'it''s' and b in ('x', '''); drop') limit 5",
    );
});

test("addresses keep the prefix of a proxy and encode names", () => {
    assert.equal(to(["state", "a/b", "?"], { x: "&", y: null }), "/abide/ui/state/a%2Fb/%3F?x=%26");
    assert.equal(route("services", "a/b"), "/abide/services/a%2Fb");
});

test("only HTTP addresses become links", () => {
    assert.equal(externalUrl("javascript:alert(1)"), null);
    assert.equal(externalUrl("data:text/html,x"), null);
    assert.equal(externalUrl("nonsense"), null);
    assert.equal(externalUrl("https://example.com/a"), "https://example.com/a");
});

test("times are relative until a date says more", () => {
    const now = Date.UTC(2026, 0, 1, 12);
    assert.equal(formatRelative(now - 300_000, now), "5 min ago");
    assert.equal(formatRelative(now + 6_900_000, now), "in 1h 55m");
    assert.equal(formatRelative(Date.UTC(2081, 1, 9, 12), now), "9 Feb 2081");
    assert.equal(formatRelative(Date.UTC(1999, 1, 9, 12), now), "9 Feb 1999");
});

test("JSON is indented without changing its numbers", () => {
    const text = `{"big":12345678901234567890,"text":"a, {b}: \\"c\\"","list":[1,[]],"empty":{}}`;
    const content = toShown(bytes(text));
    assert.equal(content.form, "json");
    assert.equal(
        content.text,
        `{\n  "big": 12345678901234567890,\n  "text": "a, {b}: \\"c\\"",\n  "list": [\n    1,\n    []\n  ],\n  "empty": {}\n}`,
    );
    assert.equal(
        tokens(content.text)
            .map((token) => token.text)
            .join(""),
        content.text,
    );
});

test("a payload cut within a character is still text", () => {
    const cut = bytes("价格").subarray(0, 4);
    assert.deepEqual(toShown(cut, { isCut: true }), { form: "text", text: "价" });
    assert.equal(toShown(cut).form, "binary");
    assert.equal(toShown(new Uint8Array()).form, "empty");
});

test("durations have at most two units", () => {
    assert.deepEqual([850, 3240, 65_000, 3_600_000, 100_000_000].map(formatDuration), [
        "850ms",
        "3.2s",
        "1m 5s",
        "1h",
        "1d 3h",
    ]);
});

test("all units of Chinese durations are Chinese", (t) => {
    language.value = "zh";
    t.after(() => (language.value = "en"));
    assert.deepEqual([223, 1600, 65_000].map(formatDuration), ["223毫秒", "1.6秒", "1分钟 5秒"]);
    assert.deepEqual(["500ms", "1h 30m", "2days"].map(translateDuration), ["500毫秒", "1小时 30分钟", "2天"]);
});

test("invisible characters are escaped, and long texts lose their middle", () => {
    assert.equal(toLine("a\nb\u202ec\u001b\u200b"), "a\\nb\\u202ec\\u001b\\u200b");
    assert.equal(toLines("a\n\tb\u202e"), "a\n\tb\\u202e");
    for (const text of ["Müller 张三 שלום", "👩\u200d💻", "C:\\new"]) assert.equal(toLine(text), text);
    assert.equal(toLine(`ab${"x".repeat(60_000)}yz`, 8), "abxxx…yz");
    assert.equal(toLine("😀".repeat(100), 12), "😀😀😀😀…😀");
});

test("a virtual list finds the row at a position", () => {
    const offsets = Float64Array.from([0, 10, 50, 60]);
    assert.deepEqual(
        [-5, 0, 9, 10, 49, 55, 99].map((distance) => rowAt(offsets, distance)),
        [0, 0, 0, 1, 1, 2, 3],
    );
});

const hour = 3_600_000;

test("a long wait takes little room, and busy time keeps its proportions", () => {
    const busy = [
        { from: 0, to: 1000 },
        { from: hour, to: hour + 3000 },
    ];
    const { position, segments } = timeScale({ from: 0, to: hour + 3000 }, busy, true);
    assert.equal(segments.filter((segment) => segment.folded).length, 1);
    const first = position(1000) - position(0);
    const second = position(hour + 3000) - position(hour);
    assert.ok(Math.abs(second / first - 3) < 0.01);
    assert.ok(first > 0.15);
    assert.equal(position(hour + 3000), 1);
});

test("without folding, positions are proportional to time", () => {
    const { position } = timeScale({ from: 100, to: 200 }, [{ from: 100, to: 110 }], false);
    assert.deepEqual([100, 150, 200, 999].map(position), [0, 0.5, 1, 1]);
});

test("ticks after a fold count from its end", () => {
    const busy = [
        { from: 0, to: 1000 },
        { from: hour, to: hour + 3000 },
    ];
    const scale = timeScale({ from: 0, to: hour + 3000 }, busy, true);
    const found = ticks(scale, 0, 0.1);
    assert.equal(found[0]?.time, 0);
    assert.ok(found.some((tick) => tick.isRelative && tick.time === 1000));
    for (const [index, tick] of found.entries()) {
        assert.ok(index === 0 || tick.position - (found[index - 1]?.position ?? 0) >= 0.09);
    }
});
