/**
 * Every query that the UI sends, one a line, is in `crates/apis/ui/queries.sql`. A test of `crates/apis/query` runs
 * them against the real tables. `UPDATE=1 npm run check` writes the file.
 */
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { getInvocations, getRestarts, getSummary } from "../src/data/invocations";
import { calleeOf, getJournalBytes, loadJournal, loadPayload, toSteps } from "../src/data/journal";
import { findArranged, sorts } from "../src/data/arranged";
import { getCallees } from "../src/data/callees";
import { findObjects, findRuns } from "../src/data/by-key";
import { countRemaining } from "../src/data/deployments";
import { countInstances, listInstances } from "../src/data/instances";
import { findKeys, queueOf } from "../src/data/state";
import { partitionOf } from "../src/data/history";
import { loadLimits } from "../src/data/limits";
import { loadLog } from "../src/data/placement";
import { findTriggered } from "../src/data/schedules";
import { loadTables } from "../src/data/sql";
import { getStarts } from "../src/data/starts";
import { listStreams } from "../src/data/streams";
import { countVersions } from "../src/data/versions";
import { examples } from "../src/pages/sql/examples";

const file = `${process.cwd()}/../queries.sql`;
const id = "inv_1fRrKOs7UFeY0Fejl81pnw156WX6MXT4um";
const asked = new Set<string>();

/** Answers that lead through every branch. */
function answer(query: string): object[] {
    if (query.includes("sys_journal ")) {
        const command = { Command: { Call: { invocation_id_completion_id: 1, result_completion_id: 2 } } };
        const notification = {
            Notification: { ty: { Completion: "CallInvocationId" }, id: { CompletionId: 1 }, result: "InvocationId" },
        };
        const entry = (index: number, entry_type: string, lite: object) => ({
            index,
            entry_type,
            appended_at: "2026-01-01T00:00:00Z",
            entry_lite_json: JSON.stringify(lite),
        });
        return [entry(0, "Command: Call", command), entry(1, "Notification: CallInvocationId", notification)];
    }
    return query.includes("distinct service_key") ? [{ service_key: "k1" }, { service_key: "k1", scope: "acme" }] : [];
}

test("the queries of the UI are recorded", async () => {
    globalThis.fetch = async (url, options) => {
        if (String(url).includes("/summary")) {
            return Response.json({
                counts: [],
                latest: [
                    { id, status: "completed", created_at: "" },
                    { id, status: "ready", created_at: "" },
                ],
                complete: true,
                next: null,
            });
        }
        if (!String(url).endsWith("/query")) return Response.json({ code: "payload-not-found" }, { status: 404 });
        const query = (JSON.parse(String(options?.body)) as { query: string }).query.replace(/\s+/g, " ");
        asked.add(query);
        if (query.includes("varchar) as key")) return Response.json({ rows: [{ key: "11400714819323198485" }] });
        return Response.json({ rows: answer(query) });
    };
    const { signal } = new AbortController();
    await getInvocations([id]);
    await getSummary({});
    await getStarts([id]);
    await getRestarts(id, signal);
    await listStreams("Counter");
    const [step] = toSteps(await loadJournal(id, signal));
    assert.ok(step);
    await getJournalBytes(id, signal);
    await calleeOf(id, step);
    await loadPayload(id, step, "input", signal);
    await queueOf({ service: "Counter", key: "k1" }, signal);
    await countRemaining();
    await countVersions("Counter");
    await countInstances();
    await listInstances("payments");
    await findKeys("Counter", { start: "", scope: "" });
    await findKeys("Counter", { start: "k", scope: "acme" });
    await findObjects("Counter", { start: "k", scope: "acme" }, [id]);
    await findRuns("Signup", "run", { start: "", scope: "" }, "all", { since: 1, until: 2 }, null);
    await getCallees([id], signal);
    const none = { name: "", deployment: "", incident: "", service: "", handler: "", key: "", scope: "" };
    const everything = {
        ...none,
        filter: "all",
        hidesNested: false,
        caller: "",
        endedSince: 0,
        since: 0,
        until: 0,
        last: null,
    } as const;
    for (const sort of sorts) await findArranged(everything, sort, null, signal);
    await findArranged({ ...everything, caller: "Batch/bill" }, "newest", null, signal);
    const narrowed = { service: "Counter", handler: "add", scope: "acme", deployment: "dp_1", hidesNested: true };
    await findArranged(
        { ...everything, ...narrowed, filter: "failed", since: 1, endedSince: 1 },
        "slowest",
        [id],
        signal,
    );
    await partitionOf(id, signal);
    await loadLog(3, signal);
    await loadLimits(signal);
    await findTriggered({ name: "report", service: "Counter", handler: "add" }, signal);
    await loadTables(signal);
    for (const query of Object.values(examples)) asked.add(query.replace(/\s+/g, " "));

    const found = `${[...asked].join("\n")}\n`;
    if (process.env.UPDATE) writeFileSync(file, found);
    assert.equal(found, readFileSync(file, "utf8"));
});
