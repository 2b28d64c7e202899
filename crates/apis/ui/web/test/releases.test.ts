/** Ramps, charts, and work on all invocations of a search. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { splitAddress } from "../src/components/deployment-name";
import { type History, linesOf } from "../src/data/figures";
import { type Figures, fittingRange } from "../src/data/figures";
import { type Filter, criteriaFor } from "../src/data/invocation-list";
import { checkOf, lastChange, maxProblems, moveFrom, startChange, startCheck, startMove } from "../src/data/jobs";
import { loadPlan, maxLeftOut } from "../src/data/plans";
import { countMatches, findNewest } from "../src/data/search";
import { type Share, parseSteps, rollbackTargets } from "../src/data/traffic";

const { signal } = new AbortController();

/** Answers searches for `count` invocations, one a second. `post` gives the result of a replay. */
function serve(count: number, post: (id: string) => object = () => ({})) {
    const batches: number[] = [];
    const rows = Array.from({ length: count }, (_, at) => ({
        id: `inv_${at}`,
        status: "paused",
        created_at: new Date(at * 1000).toISOString(),
        journal_size: at === 0 ? 0 : 2,
    }));
    globalThis.fetch = async (url, options) => {
        if (options?.body) {
            const ids = (JSON.parse(String(options.body)) as { invocation_ids: string[] }).invocation_ids;
            batches.push(ids.length);
            return Response.json({ results: ids.map((id) => ({ invocation_id: id, target: "a/b", ...post(id) })) });
        }
        const search = new URL(String(url), "http://localhost").searchParams;
        const [from, limit] = [Number(search.get("after")), Number(search.get("limit"))];
        if (search.get("order") !== "id") {
            const since = search.get("since") ?? "";
            const until = search.get("until");
            const matches = rows.filter(({ created_at: at }) => at >= since && (until === null || at < until));
            const invocations = matches.toReversed().slice(0, limit);
            return Response.json({ invocations, count: matches.length, complete: true });
        }
        // This one was created after the count.
        const later = { ...rows[1], id: "inv_later", created_at: new Date().toISOString() };
        const next = from + limit < count ? String(from + limit) : null;
        return Response.json({ invocations: [...rows, later].slice(from, from + limit), next });
    };
    return batches;
}

test("a check pages through what it has counted, and keeps a limited number of problems", async () => {
    const batches = serve(1250, (id) => ({ verdict: "incompatible", step: Number(id.slice(4)) }));
    await startCheck("dp_1", ["a"]);
    const job = checkOf("dp_1").value;
    assert.deepEqual([job?.state, job?.total, job?.counts.incompatible, job?.counts.skipped], ["ended", 1250, 1249, 1]);
    assert.equal(job?.problems.length, maxProblems);
    assert.equal(Math.max(...batches), 100);
});

test("a check lists one problem for each handler and cause", async () => {
    serve(501, (id) => {
        const [target, cause] = id === "inv_7" ? ["a/k/c", "other"] : [`a/${id}/b`, "order * differs"];
        return { verdict: "incompatible", target, step: 1, cause, reason: `order ${id} differs` };
    });
    await startCheck("dp_1", ["a"]);
    const problems = checkOf("dp_1").value?.problems.map(({ count, examples }) => [count, examples.length]);
    assert.deepEqual(problems, [
        [499, 3],
        [1, 1],
    ]);
});

test("a rollback goes to the latest other revision of each service that is not on standby", () => {
    const share = (id: string, state: Share["state"], revisions: Record<string, number>): Share => {
        const services = Object.entries(revisions).map(([name, revision]) => ({ name, revision, percent: 0 }));
        return { id, address: id, created_at: "", state, services, ramp: null };
    };
    const current = share("v5", "current", { a: 5, b: 2 });
    const deployments = [
        share("v1", "previous", { a: 1, b: 1 }),
        share("v3", "previous", { a: 3 }),
        share("v2", "previous", { a: 2 }),
        share("v4", "standby", { a: 4 }),
        current,
    ];
    assert.deepEqual(rollbackTargets(current, { deployments, releases: [] }), ["v3", "v1"]);
});

test("the part of an address that differs from the others is set apart", () => {
    const others = ["http://orders.shop.svc:9080/v1", "http://mail:9080/"];
    assert.deepEqual(splitAddress("http://orders.shop.svc:9081/v1", others), {
        scheme: "http://",
        shared: "orders.shop.svc:",
        own: "9081/v1",
    });
    assert.deepEqual(splitAddress("arn:aws:lambda:f:12", []), { scheme: "", shared: "", own: "arn:aws:lambda:f:12" });
});

test("charts open on the shortest range that shows the last activity and a recent release", () => {
    const ago = (minutes: number) => new Date(1e12 - minutes * 60_000).toISOString();
    const rangeFor = (period: number, release?: number) =>
        fittingRange({
            to: ago(0),
            period_ms: 600_000,
            deployments: [{ periods: [{ at: ago(period) }] }],
            releases: release === undefined ? [] : [{ at: ago(release) }],
        } as Figures);
    assert.deepEqual(
        [rangeFor(9, 2), rangeFor(1, 20), rangeFor(1, 600), rangeFor(1), rangeFor(120, 2), rangeFor(900)],
        ["15m", "1h", "1h", "1h", "6h", "1d"],
    );
});

test("a compatible invocation that stays is not counted as moved", async () => {
    serve(3, (id) => ({ verdict: "compatible", moved: id !== "inv_1" }));
    await startMove("dp_1", "dp_2", { dryRun: false, force: false, resume: false });
    const job = moveFrom("dp_1").value;
    assert.deepEqual(
        [job?.counts.passed, job?.total, job?.problems.map(({ examples }) => examples[0].id)],
        [2, 3, ["inv_1"]],
    );
});

test("a time limits the count and the list", async () => {
    serve(1250);
    assert.equal((await countMatches({ since: 1_200_000 }, signal)).count, 50);
    assert.equal((await countMatches({ since: 10_000, until: 30_000 }, signal)).count, 20);
    assert.equal((await findNewest({ until: 30_000 }, 100, {})).count, 30);
    assert.equal((await findNewest({ since: 1_200_000 }, 100, {})).isPartial, false);
    assert.equal((await findNewest({ since: 1_000_000 }, 100, {})).isPartial, true);
});

test("an action on all of a filter applies only to the statuses that allow it", () => {
    const statuses = (filter: Filter, action: "resume" | "kill") =>
        criteriaFor({ filter, name: "", deployment: "", service: "", key: "", since: 0 }, action)?.statuses;
    assert.deepEqual(statuses("all", "resume"), ["backing-off", "paused"]);
    assert.deepEqual(statuses("all", "kill"), ["unfinished"]);
    assert.deepEqual(statuses("paused", "kill"), ["paused"]);
    assert.equal(statuses("scheduled", "resume"), undefined);
    assert.equal(statuses("failed", "kill"), undefined);
});

test("the steps of a ramp ascend within 1 to 100", () => {
    assert.deepEqual(parseSteps("5%, 25 100"), [5, 25, 100]);
    for (const text of ["", "0, 5", "5, 5", "50, 5", "101", "2.5", "five"]) assert.equal(parseSteps(text), null, text);
});

test("a period without data is zero for a count, and a gap for a latency", () => {
    const period = (at: number) => ({ at: new Date(at).toISOString(), succeeded: 2, p50_ms: 7 });
    const history = { periods: [10, 20, 60].map(period) } as History;
    const values = (measure: "succeeded" | "p50_ms") =>
        linesOf(history, measure, 10).map((line) => line.map(({ at, value }) => `${at}:${value}`).join(" "));
    assert.deepEqual(values("succeeded"), ["10:2 20:2 30:0 50:0 60:2"]);
    assert.deepEqual(values("p50_ms"), ["10:7 20:7", "60:7"]);
    const until = (now: number) =>
        linesOf(history, "succeeded", 10, now).map((line) => line.map(({ at, value }) => `${at}:${value}`).join(" "));
    assert.deepEqual(until(65), ["10:2 20:2 30:0", "60:2"], "the last period is not over");
    assert.deepEqual(until(75), ["10:2 20:2 30:0 50:0 60:2"]);
    assert.deepEqual(until(80), ["10:2 20:2 30:0 50:0 60:2 70:0"], "the calls have stopped");
});

test("a cancellation of all lists the spared invocations, and does not count them as changed", async () => {
    const spared = ["inv_1", "inv_2", "inv_3", "inv_4"];
    globalThis.fetch = async () => Response.json({ succeeded: ["inv_0"], failed: [], spared });
    await startChange(["inv_0", ...spared], "cancel", "keep");
    const job = lastChange.value;
    assert.deepEqual([job?.counts.passed, job?.counts.spared], [1, 4]);
    assert.deepEqual(
        job?.problems[0]?.examples.map(({ id }) => id),
        spared,
    );
    assert.match(job?.problems[0]?.examples[0].reason ?? "", /compensation/);
});

test("a plan adds up its pages, orders by the lowest rank, and stays within the list", async () => {
    serve(3);
    const search = globalThis.fetch;
    const page = (ranks: Record<string, number>, next: string | null) =>
        Response.json({
            matches: 17,
            selected: Object.entries(ranks).map(([id, rank]) => ({ id, rank })),
            restarts: 2,
            steps: [false, true].map((finished) => ({ handler: "a/b", name: "charge", finished, count: 2 })),
            keeps_state: next !== null,
            left_out: Array(15).fill({ reason: "cancelled" }),
            incidents: { inc_1: 2 },
            next,
        });
    let asked = "";
    globalThis.fetch = async (url, options) => {
        if (!String(url).includes("/plans/")) return search(url, options);
        asked = decodeURIComponent(String(url));
        return String(url).includes("after=")
            ? page({ inv_1: 9, inv_2: 0 }, null)
            : page({ inv_0: 2, inv_1: 1 }, "inv_1");
    };
    const progress: number[] = [];
    const plan = await loadPlan("restart", {}, signal, (matches) => progress.push(matches));
    assert.deepEqual(plan.ids, ["inv_2", "inv_1", "inv_0"]);
    assert.deepEqual([progress, plan.restarts, plan.keepsState, plan.incidents.get("inc_1")], [[17, 34], 4, true, 4]);
    assert.equal(plan.steps.map(({ finished, count }) => `${finished} ${count}`).join(), "true 4,false 4");
    const cancelled = plan.leftOut.get("cancelled");
    assert.deepEqual([cancelled?.count, cancelled?.examples.length], [30, maxLeftOut]);
    await loadPlan("kill", { since: 1000 }, signal);
    assert.match(asked, /since=1970-01-01T00:00:01/);
    // The server plans for all unfinished invocations, but the list has only two.
    const listed = await loadPlan("kill", { statuses: ["paused", "backing-off"], until: 2000 }, signal);
    assert.deepEqual(listed.ids, ["inv_1", "inv_0"]);
});
