import assert from "node:assert/strict";
import { readFileSync, readdirSync } from "node:fs";
import { test } from "node:test";
import { type ClusterEvent, failoversIn, toHappenings } from "../src/data/history";
import { parseProperties } from "../src/data/kafka";
import type { Load, Problem, Replica } from "../src/data/cluster";
import { describeProblem, withNames } from "../src/data/problems";
import { ratesBetween } from "../src/data/rates";
import { locate } from "../src/data/sql";
import { ApiError, hasCode, send } from "../src/lib/api";
import { en } from "../src/i18n/en";
import { zh } from "../src/i18n/zh";
import { language } from "../src/lib/preferences";
import { RowSplitter } from "../src/lib/row-splitter";
import { cellOf } from "../src/pages/cluster/cells";
import { criticalPath } from "../src/pages/invocation/critical-path";
import type { Row } from "../src/pages/invocation/rows";
import { highlight } from "../src/pages/sql/highlight";

const event = (second: number, kind: ClusterEvent["kind"], more: Partial<ClusterEvent>): ClusterEvent => ({
    at: new Date(second * 1000).toISOString(),
    kind,
    partition: null,
    node: null,
    from: null,
    message: "",
    ...more,
});

const failover = [
    event(10, "node-failed", { node: "N2" }),
    event(10.9, "leader-changed", { partition: 4, node: "N3", from: "N2" }),
    event(11.2, "leader-changed", { partition: 7, node: "N1", from: "N2" }),
    event(500, "leader-changed", { partition: 4, node: "N2", from: "N3" }),
];

test("the leaders that a failed node loses belong to its failure", () => {
    const found = toHappenings(failover).map(({ kind, partitions, recovery }) => [kind, partitions, recovery]);
    assert.deepEqual(found, [
        ["leader-changed", [4], null],
        ["node-failed", [4, 7], 1200],
    ]);
});

test("an invocation shows the failovers of its partition while it ran", () => {
    assert.deepEqual(failoversIn(failover, 4, { from: 0, to: 20_000 }), [
        { at: 10_000, until: 10_900, from: "N2", to: "N3", failed: true },
    ]);
    assert.deepEqual(failoversIn(failover, 4, { from: 20_000, to: 30_000 }), []);
    assert.deepEqual(failoversIn(failover, 5, { from: 0, to: 20_000 }), []);
});

test("a leader elected after a failure is not lost because of it", () => {
    const events = [
        event(10, "node-failed", { node: "N2" }),
        event(20, "node-returned", { node: "N2" }),
        event(30, "leader-changed", { partition: 4, node: "N2", from: "N1" }),
        event(40, "leader-changed", { partition: 4, node: "N1", from: "N2" }),
    ];
    const found = failoversIn(events, 4, { from: 0, to: 60_000 });
    assert.deepEqual(
        found.map(({ failed }) => failed),
        [false, false],
    );
});

test("rates are per second, and unknown after a restart", () => {
    const load = (uptime_ms: number, completed: number) =>
        ({ uptime_ms, invocations_completed: completed, cpu_ms: uptime_ms / 2 }) as Load;
    const rates = ratesBetween(load(1000, 10), load(3000, 110));
    assert.equal(rates?.invocations, 50);
    assert.equal(rates?.cores, 0.5);
    assert.equal(ratesBetween(load(5000, 10), load(1000, 0)), null);
});

test("the critical path leaves out steps that ended while another one ran", () => {
    const row = (key: string, depth: number, begin: number, end: number) =>
        ({ kind: "step", key, depth, step: { begin, end } }) as Row;
    const rows = [
        row("read", 0, 0, 10),
        row("short", 0, 10, 20),
        row("call", 0, 10, 60),
        row("call/first", 1, 12, 40),
        row("call/beside", 1, 12, 20),
        row("call/last", 1, 40, 58),
        row("store", 0, 60, 70),
    ];
    assert.deepEqual([...criticalPath(rows, 70)].sort(), ["call", "call/first", "call/last", "read", "store"]);
});

test("rows are split wherever the response is cut", () => {
    const text = `{"rows":[{"a":"}],{\\"","b":[1,{"c":2}]},{"a":"\\\\"}],"error":"too slow"}`;
    for (let size = 1; size <= text.length; size++) {
        const splitter = new RowSplitter();
        for (let at = 0; at < text.length; at += size) splitter.add(text.slice(at, at + size));
        assert.deepEqual(splitter.rows, [`{"a":"}],{\\"","b":[1,{"c":2}]}`, `{"a":"\\\\"}`], `pieces of ${size}`);
        assert.equal(splitter.error(), "too slow");
    }
});

test("a whole response has no error, a broken one has", () => {
    const splitter = new RowSplitter();
    splitter.add(`{"rows":[{"a":1}`);
    assert.notEqual(splitter.error(), null);
    splitter.add("]}");
    assert.equal(splitter.error(), null);
    assert.deepEqual(splitter.rows, [`{"a":1}`]);
});

test("an error is shown at its line", () => {
    const at = (message: string, query: string) => {
        const { line, column } = locate(new ApiError(400, message), query);
        return [line, column];
    };
    const parser = `Datafusion error: SQL error: ParserError("Expected: end, found: \\"x\\" at Line: 2, Column: 5")`;
    assert.deepEqual(at(parser, "select\n 1 x"), [2, 5]);
    assert.equal(locate(new ApiError(400, parser), "").message, `Expected: end, found: "x"`);
    assert.deepEqual(at("Schema error: No field named stat. Valid fields are a.", "select id,\n  stat from a"), [2, 3]);
    assert.deepEqual(at("table 'restate.public.nope' not found", "select 1\nfrom nope"), [2, 6]);
    assert.deepEqual(at("the query timed out after 60s", "select 1"), [null, null]);
});

test("highlighting changes no character", () => {
    const sql = `select "a b", 'it''s' -- why?\nfrom x /* open\n where 1.5 <> y->>'$'`;
    const tokens = highlight(sql);
    assert.equal(tokens.map(({ text }) => text).join(""), sql);
    assert.deepEqual(
        tokens.filter(({ kind }) => kind === "keyword").map(({ text }) => text),
        ["select", "from"],
    );
});

test("properties are read from lines", () => {
    assert.deepEqual(parseProperties("a = 1 \n\nb.c=x=y"), { a: "1", "b.c": "x=y" });
    assert.equal(parseProperties("nonsense"), null);
});

test("problems name nodes instead of their ids", () => {
    const members = [
        { node: "N1", name: "node1" },
        { node: "N3", name: "node2" },
    ];
    assert.equal(withNames("N3 (node2) is dead", members), "node2 is dead");
    assert.equal(withNames("start N3 again", members), "Start node2 again");
    assert.equal(withNames("N7 is dead", members), "N7 is dead");
});

test("a replica that is being copied has not failed", () => {
    const look = (state: string) => cellOf({ role: "follower", state, problem: "a reason" } as Replica).look;
    assert.deepEqual(["rebuilding", "stopped"].map(look), ["behind", "broken"]);
});

test("the Chinese advice offers no removal for a node whose address answers", () => {
    const advice = (values: Record<string, string>) => zh.problems("node-dead", ["N3"], values)?.[1] ?? "";
    assert.match(advice({}), /nodes remove/);
    assert.match(advice({ obstacle: "other-node" }), /advertised-address/);
    for (const obstacle of ["other-node", "tls", "declined", "one-way"]) {
        assert.doesNotMatch(advice({ obstacle }), /nodes remove/);
    }
});

test("every problem of the server has a Chinese text", () => {
    const folder = `${process.cwd()}/../../../node/status/src/problems/`;
    const names = readdirSync(folder).filter((name) => name.endsWith(".rs"));
    const sources = names.map((name) => readFileSync(folder + name, "utf8"));
    const codes = sources.flatMap((source) => [...source.matchAll(/Severity::\w+,\s+"([a-z-]+)"/g)]);
    assert.ok(codes.length > 15);
    language.value = "zh";
    for (const [, code = ""] of codes) {
        const values = {
            partitions: "2",
            nodes: "N1",
            offset_ms: "-3000",
            count: "4",
            records: "7",
            addresses: "10.0.0.7",
        };
        const { title } = describeProblem({ code, subjects: ["N1"], values, message: "English: text" }, []);
        assert.match(title, /\p{Script=Han}/u, code);
        assert.doesNotMatch(title, /English|text|undefined|NaN/, code);
    }
    const values = { partitions: "2,5", cause: "s3: denied" };
    const overdue = describeProblem({ code: "snapshots-overdue", subjects: [], values, message: "" }, []);
    assert.equal(overdue.title, "分区 2、5没有按时生成快照：s3: denied");
    language.value = "en";
});

test("every error code of an attempt is explained", () => {
    const folder = `${process.cwd()}/../../../partitions/invoker/src/`;
    const sources = readdirSync(folder, { recursive: true, encoding: "utf8" }).filter((name) => name.endsWith(".rs"));
    const codes = sources.flatMap((name) => [...readFileSync(folder + name, "utf8").matchAll(/ErrorCode::Rt(\d{4})/g)]);
    const found = new Set(codes.map(([, code]) => `RT${code}`));
    assert.ok(found.size > 10);
    assert.deepEqual(
        [...found].filter((code) => !(code in en.invocation.codes && code in zh.invocation.codes)),
        [],
    );
});

test("the code of an error decides, and its status only if the server sends no code", async () => {
    const lacksGrant = (body: string | null, headers = {}) => {
        globalThis.fetch = async () => new Response(body, { status: 403, headers });
        return send("/services").catch((error) => hasCode(error, "missing-grant"));
    };
    assert.equal(await lacksGrant(`{"code":"missing-grant"}`), true);
    assert.equal(await lacksGrant(`{"code":"cross-site"}`), false);
    assert.equal(await lacksGrant(null, { "abide-error-code": "unknown-host" }), false);
    assert.equal(await lacksGrant(`{"message":"no","restate_code":"META0003"}`), true);
    assert.equal(hasCode(new ApiError(404, "no"), "missing-grant"), false);
});
