import assert from "node:assert/strict";
import { test } from "node:test";
import { splitFailure } from "../src/lib/server-texts";
import { JournalBuilder } from "./journal-builder";
import { type Part, extend, merge } from "../src/data/invocation-list";
import { type Invocation, type Summary, shownStatus } from "../src/data/invocations";
import { bytesIn, countAttempts, earlierFailures, loadJournal, partsOf, toSteps } from "../src/data/journal";
import { subjectOf } from "../src/data/limits";
import { criticalPath } from "../src/pages/invocation/critical-path";
import { toRows } from "../src/pages/invocation/rows";

const describe = (journal: { entries: []; events: [] }) =>
    toSteps(journal).map(
        (step) => `${step.kind} ${step.name} ${step.begin}-${step.end ?? ""}${step.failed ? " failed" : ""}`,
    );

test("a command and its result become one step", () => {
    const journal = new JournalBuilder(0)
        .input()
        .run("reserve", 100)
        .sleep(50)
        .run("charge", 10, "Failure")
        .openRun("ship");
    assert.deepEqual(describe(journal), [
        "Input  0-0",
        "Run reserve 8-108",
        "Sleep  111-161",
        "Run charge 161-171 failed",
        "Run ship 174-",
    ]);
});

test("a sleep beyond the range of dates has a time that can be shown", () => {
    const [, sleep] = toSteps(new JournalBuilder(0).input().sleep(2 ** 64, false));
    assert.equal(new Date(sleep?.wakeUp ?? NaN).toISOString(), "9999-12-31T00:00:00.000Z");
});

test("a call knows its callee, also from the entry after it", () => {
    const journal = new JournalBuilder(0).input().call("a/b", "inv_1x", 100).call("c/d");
    const [, first, second] = toSteps(journal);
    assert.deepEqual([first?.name, first?.callee, first?.end], ["a/b", "inv_1x", 108]);
    assert.deepEqual([second?.callee, second?.calleeIndex, second?.end], [null, 5, null]);
    assert.deepEqual(first && partsOf(first), ["input", "output"]);
    assert.deepEqual(second && partsOf(second), ["input"]);
});

test("a failure belongs to the step in which it happened", () => {
    const journal = new JournalBuilder(0).input().run("a", 10).openRun("b").fail("refused");
    assert.deepEqual(
        toSteps(journal).map((step) => step.failures.map((failure) => failure.message)),
        [[], [], ["refused"]],
    );
});

test("signals are steps of their own", () => {
    const notification = (id: unknown) => JSON.stringify({ Notification: { ty: "Signal", id, result: "Success" } });
    const entry = (index: number, id: unknown) => ({
        index,
        entry_type: "Notification: Signal",
        appended_at: "1970-01-01T00:00:00Z",
        entry_lite_json: notification(id),
    });
    const entries = [entry(0, { SignalIndex: 1 }), entry(1, { SignalIndex: 17 }), entry(2, { SignalName: "go" })];
    assert.deepEqual(
        toSteps({ entries, events: [] }).map((step) => `${step.kind} ${step.name}`),
        ["Cancellation ", "Awakeable ", "Signal go"],
    );
});

test("payloads are found in entries of every kind", () => {
    const text = (value: unknown) => new TextDecoder().decode(bytesIn(value));
    assert.equal(text({ Command: { Input: { headers: [], payload: [49, 50] } } }), "12");
    assert.equal(text({ Notification: { Completion: { Run: { completion_id: 3, result: { Success: [51] } } } } }), "3");
    assert.equal(
        text({ Command: { Output: { result: { Failure: { code: 422, message: "no" } } } } }),
        `{"code":422,"message":"no"}`,
    );
    assert.equal(text(null), "");
});

test("a pending awakeable is the last row", () => {
    const journal = { ...new JournalBuilder(0).input().run("ask", 100), more: false };
    const invocation = { id: "inv_1", status: "suspended" } as Invocation;
    const last = toRows({ invocation, journal, awakeables: ["sign_1"] }, new Map()).at(-1);
    assert.ok(last?.kind === "step");
    assert.deepEqual(
        [last.step.kind, last.step.name, last.step.begin, last.step.end],
        ["Awakeable", "sign_1", 108, null],
    );
});

test("a completed invocation is shown by its result", () => {
    const status = (result: "success" | "failure", failure?: string) =>
        shownStatus({ status: "completed", completion_result: result, completion_failure: failure } as Summary);
    assert.equal(status("success"), "succeeded");
    assert.equal(status("failure", "[409 Aborted] killed"), "killed");
    assert.equal(status("failure", "[409] cancelled"), "cancelled");
    assert.equal(status("failure", "[500 Internal] killed it"), "failed");
});

test("a failure is split into code, message and stack trace", () => {
    assert.deepEqual(splitFailure("[500 Internal] no card\n  at a\n  at b"), {
        code: "500 Internal",
        message: "no card",
        stack: "  at a\n  at b",
    });
    assert.deepEqual(splitFailure("plain"), { code: null, message: "plain", stack: null });
});

test("rows that left the status are not kept by pages that were loaded before", () => {
    const row = (second: number) => ({ id: `inv_${second}`, created_at: new Date(second * 1000).toISOString() });
    const part = (seconds: number[], next: string | null) =>
        ({ status: "paused", rows: seconds.map(row), next }) as Part;
    const older = [part([9, 8, 7, 6, 5, 4], "4")];
    // 8 was resumed, and 10 is new.
    const found = extend([part([10, 9, 7], "7")], older);
    assert.deepEqual(
        merge(found).rows.map(({ id }) => id),
        [10, 9, 7, 6, 5, 4].map((second) => `inv_${second}`),
    );
    // All but one were resumed.
    assert.deepEqual(merge(extend([part([5], null)], older)).rows, [row(5)]);
    // Nothing is known about those of a partition that did not answer.
    assert.equal(merge(extend([part([5], null)], older, false)).rows.length, 6);
});

test("merged lists hold back rows that others may precede", () => {
    const row = (id: string, second: number) => ({ id, created_at: new Date(second * 1000).toISOString() }) as Summary;
    const running: Part = { status: "running", rows: [row("a", 90), row("b", 50)], next: "more" };
    const paused: Part = { status: "paused", rows: [row("c", 80), row("d", 20)], next: null };
    const { rows, behind } = merge([running, paused]);
    assert.deepEqual(
        rows.map(({ id }) => id),
        ["a", "c", "b"],
    );
    assert.equal(behind, running);
    assert.equal(merge([paused]).behind, null);
});

test("failures between two steps are a row of their own", () => {
    const at = (second: number) => new Date(second * 1000).toISOString();
    const entries = [
        { index: 0, entry_type: "Command: Input", appended_at: at(1) },
        { index: 1, entry_type: "Command: SetState", appended_at: at(9) },
    ];
    const events = [
        { after_journal_entry_index: 0, appended_at: at(3), event_type: "TransientError", event_json: "{}" },
        { after_journal_entry_index: 1, appended_at: at(10), event_type: "TransientError", event_json: "{}" },
    ];
    const invocation = { id: "inv_1", status: "backing-off", last_failure: "refused" } as Invocation;
    const rows = toRows({ invocation, journal: { entries, events, more: false } }, new Map());
    const shown = rows.flatMap((row) => (row.kind === "step" ? [[row.step.kind, row.step.end, row.failing]] : []));
    assert.deepEqual(shown, [
        ["Input", 1000, false],
        ["Attempt", 9000, false],
        ["SetState", 9000, false],
        ["Attempt", null, true],
    ]);
});

test("an abandoned sleep ends with its invocation, and is not on the critical path", () => {
    const journal = new JournalBuilder(0).input().sleep(90_000, false).run("ship", 5000);
    const invocation = { id: "inv_1", status: "completed", completed_at: new Date(6000).toISOString() } as Invocation;
    const rows = toRows({ invocation, journal }, new Map());
    assert.deepEqual(
        rows.map((row) => row.kind === "step" && row.step.end),
        [0, 6000, 5008],
    );
    assert.deepEqual([...criticalPath(rows, 6000)], ["inv_1:2"]);
});

test("the journal of a restarted workflow is read again, and keeps the earlier failure apart", async () => {
    const kept = () => new JournalBuilder(0).input().run("charge", 10);
    const restarted = () => kept().fail("before the restart: no carrier");
    const failed = kept().run("ship", 10, "Failure");
    let journal;
    // It grows, becomes shorter, and is replaced by one of the same length.
    for (const { entries, events } of [kept(), failed, restarted(), failed, restarted().run("ship", 20)]) {
        globalThis.fetch = async (_, options) => {
            const from = /index >= (\d+)/.exec(String(options?.body));
            return Response.json({ rows: from ? entries.slice(Number(from[1])) : events });
        };
        journal = await loadJournal("inv_1", new AbortController().signal);
        assert.deepEqual(journal.entries, entries);
    }
    assert.deepEqual(earlierFailures(journal), [{ at: 21, message: "no carrier" }]);
    assert.ok(toSteps(journal).every((step) => step.failures.length === 0));
});

test("a pattern names its service, key and scope", () => {
    const named = (pattern: string) => JSON.parse(JSON.stringify(subjectOf(pattern)));
    assert.deepEqual(named("key:Cart@acme/1"), { service: "Cart", scope: "acme", key: "1" });
    assert.deepEqual(named("key:Cart@acme/*"), { service: "Cart", scope: "acme" });
    assert.deepEqual(named("key:Cart/a@example.com/b:c"), { service: "Cart", key: "a@example.com/b:c" });
    assert.deepEqual(named("service:Shop/charge"), { service: "Shop" });
    assert.deepEqual(named("acme/exports"), { scope: "acme" });
    assert.deepEqual([named("*/exports"), named("client:web")], [{}, {}]);
});

test("the attempt that ends or pauses an invocation counts", () => {
    const retry = { event_type: "TransientError", event_json: "{}" };
    const pause = { event_type: "Paused", event_json: `{"last_failure":{}}` };
    const failed = { status: "completed", completion_result: "failure" };
    assert.deepEqual(countAttempts(failed, [retry, retry]), { count: 3, isExact: false });
    assert.deepEqual(countAttempts({ status: "paused" }, [retry, pause]), { count: 2, isExact: false });
    assert.deepEqual(countAttempts({ status: "paused" }, [pause]), { count: 1, isExact: true });
    assert.deepEqual(countAttempts(failed, [retry], 2), { count: 3, isExact: true });
});
