/** Addresses of runners, and the invocations that wait for them. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { textOf } from "../src/components/reason";
import { canUseHttp1 } from "../src/data/deployments";
import type { Incident } from "../src/data/incidents";
import { runnerName } from "../src/data/runners";
import { type Link, isWorking } from "../src/data/waiting";
import { now } from "../src/lib/clock";
import { language } from "../src/lib/preferences";
import { queryOf } from "../src/pages/overview/incidents";

test("each spelling of an address has the same name of runners", () => {
    for (const uri of ["connect://a.B_1-2", " CONNECT://a.B_1-2/ ", "connect://a.B_1-2:9080/http/in-process/9080/"])
        assert.equal(runnerName(uri), "a.B_1-2", uri);
    for (const uri of ["connect://", "connect://a b", "connect://u@a", "registry://a", "http://connect://a"])
        assert.equal(runnerName(uri), null, uri);
});

test("an attempt that waits for a connection needs an explanation, although it counts as running", () => {
    assert.equal(isWorking({ waits_for: "running" } as Link), true);
    assert.equal(isWorking({ waits_for: "running", awaits_connection: true } as Link), false);
});

test("HTTP/1.1 is not offered for runners and functions", () => {
    const addresses = ["http://a", "registry://a", "connect://a", "arn:aws:lambda:a"];
    assert.deepEqual(addresses.map(canUseHttp1), [true, true, false, false]);
});

function sentence(runners?: Partial<Link["runners"]>): string {
    const awaited = runners && { name: "gpu", ready: 0, left_at: null, problem: null, ...runners };
    return textOf({ waits_for: "limit", blocked_by: "runner", runners: awaited } as Link);
}

const inSeconds = (seconds: number) => new Date(now.value + seconds * 1000).toISOString();

test("an invocation says whether its runners are missing, unusable or busy", () => {
    const [left_at, problem] = [inSeconds(-40), "it lacks a handler"];
    assert.equal(sentence(), "waits for a runner.");
    assert.equal(sentence({}), "waits for a runner of gpu.");
    assert.match(sentence({ left_at }), /^waits for a runner of gpu\. The last one left 40 sec\S* ago\.$/);
    assert.equal(sentence({ left_at, problem }), "waits for a runner of gpu. One is connected, but it lacks a handler");
    assert.equal(sentence({ ready: 1, problem }), "waits for a free slot of gpu, whose only runner is busy.");
    assert.equal(sentence({ ready: 3, left_at }), "waits for a free slot of gpu, whose 3 runners are busy.");
});

test("a runner never leaves in the future", () => {
    assert.match(sentence({ left_at: inSeconds(30) }), /left 1 sec\S* ago/);
});

test("the wait for a runner is translated", (t) => {
    language.value = "zh";
    t.after(() => (language.value = "en"));
    assert.equal(sentence({ left_at: inSeconds(-40) }), "正在等待 gpu 的运行器。最后一个运行器于40秒前断开。");
});

test("a waiting incident lists the invocations in flight, also those without a deployment", () => {
    const query = (kind: Incident["kind"], id: string | null) =>
        queryOf({ kind, id, service: "render", deployments: [{ id: "dp_1" }] } as Incident);
    assert.deepEqual(query("waiting", null), { service: "render", status: "active" });
    assert.deepEqual(query("stranded", null), { service: "render", deployment: "dp_1" });
    assert.deepEqual(query("stuck", "1"), { service: "render", incident: "1", status: "attention" });
    assert.deepEqual(query("failed", "1"), { service: "render", incident: "1", status: "failed" });
});
