/** Schedules, which invoke handlers at given times. */
import type * as api from "../../../api";
import { getJson, nullOn, route, rows, send, sql } from "../lib/api";
import { invalidate, useResource } from "../lib/resource";
import { membersOf } from "../values/json";
import { type Summary, getInvocations, isFinal, newestFirst } from "./invocations";

export type RunStatus = Run["status"];

/** A run, or times that were skipped. */
export type Run = api.ScheduleRun;
export type Schedule = api.ScheduleResponse;

export interface ScheduleDetails {
    schedule: Schedule;
    /** The JSON of the input, as it is stored. */
    input: string | undefined;
    /** The next times, also of a paused schedule. */
    times: string[];
}

export const targetOf = ({ service, key, handler }: Schedule) => [service, key, handler].filter(Boolean).join("/");

/** The count of runs continues when a schedule is set again. */
export const hasNoRunLeft = ({ runs, max_runs: most }: Schedule): boolean => runs >= (most ?? Infinity);

export function useSchedules() {
    const load = async (signal: AbortSignal) =>
        (await getJson<api.ListSchedulesResponse>(route("schedules"), { signal })).schedules;
    return useResource("schedules", load, { every: 10_000 });
}

/** Null if the schedule does not exist. */
export function useSchedule(name: string) {
    const load = (signal: AbortSignal): Promise<ScheduleDetails | null> =>
        Promise.all([
            send(route("schedules", name), { signal }).then((response) => response.text()),
            getJson<api.ScheduleTimesResponse>(route("schedules", name, "times"), { signal }),
        ]).then(
            ([json, { times }]) => ({
                schedule: JSON.parse(json) as Schedule,
                input: membersOf(json).get("payload"),
                times,
            }),
            nullOn("schedule-not-found"),
        );
    return useResource(`schedule:${name}`, load, { every: 3000 });
}

/**
 * The IDs of the latest retained runs that were started on request. Reads all invocations of the service, so never call
 * this on a timer.
 *
 * A schedule does not store these runs, but their keys identify them: a regular run has `name@time`, and a triggered
 * one has `name@time-suffix`. A workflow has that text as its key, and other handlers as their idempotency key.
 */
export async function findTriggered(
    { name, service, handler, key }: Pick<Schedule, "name" | "service" | "handler" | "key">,
    signal: AbortSignal,
): Promise<string[]> {
    const query = sql`select id from sys_invocation_status
 where target_service_name = ${service} and target_handler_name = ${handler} and scope is null
 and (starts_with(idempotency_key, ${`${name}@`})
 or (target_service_ty = 'workflow' and starts_with(target_service_key, ${`${key ?? name}@`})))
 and coalesce(idempotency_key, target_service_key) like '%@%:%Z-%' order by created_at desc limit 20`;
    const found = await rows<{ id: string }>(query, { signal, timeout: 30_000 });
    return found.map(({ id }) => id);
}

/** The triggered runs, the newest first. Searches once, and then follows the unfinished ones by their IDs. */
export function useTriggered(schedule: Schedule) {
    const search = useResource(`triggered:${schedule.name}`, (signal) => findTriggered(schedule, signal));
    const ids = search.data;
    const load = async (signal: AbortSignal) => (await getInvocations(ids ?? [], signal)).sort(newestFirst);
    const runs = useResource<Summary[]>(ids ? `runs:${ids.join()}` : null, load, {
        every: (found) => (found?.every(isFinal) ? 0 : 3000),
    });
    return search.error ? { ...search, data: runs.data } : runs;
}

function reload() {
    invalidate("schedule");
}

export type ScheduleDraft = Pick<Schedule, "service" | "handler" | "key" | "cron" | "time_zone" | "interval">;

/** Fails if the name is taken. `payload` is valid JSON or empty, and is not parsed, which would round large numbers. */
export async function create(name: string, draft: ScheduleDraft, payload: string) {
    const fields = JSON.stringify({ ...draft, expected_version: 0 });
    const text = payload ? `${fields.slice(0, -1)},"payload":${payload}}` : fields;
    await send(route("schedules", name), { method: "PUT", text, contentType: "application/json" });
    reload();
}

export async function pause(name: string, note: string) {
    await send(route("schedules", name, "pause"), { method: "POST", body: { note } });
    reload();
}

export async function resume(name: string) {
    await send(route("schedules", name, "resume"), { method: "POST" });
    reload();
}

/** Starts an additional run. Returns the id of its invocation. */
export async function trigger(name: string): Promise<string> {
    const url = route("schedules", name, "trigger");
    const run = await getJson<api.TriggerScheduleResponse>(url, { method: "POST" });
    invalidate("triggered:");
    return run.invocation_id;
}

export async function remove(name: string) {
    await send(route("schedules", name), { method: "DELETE" });
}
