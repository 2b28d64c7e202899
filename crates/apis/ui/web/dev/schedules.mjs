// The part of the mock for schedules.
import { hostile, hour, iso, minute, second } from "./data.mjs";

/** A schedule of every `interval` milliseconds with runs of the past. */
function regular(world, name, interval, more, statusOf = () => ({ status: "succeeded" })) {
    const id = [...world.invocations.values()].find(({ target_service_name }) => target_service_name === more.service);
    const last = Math.floor(world.started / interval) * interval;
    const history = Array.from({ length: 20 }, (_, index) => {
        const at = last - index * interval;
        const run = { scheduled_at: iso(at), ...statusOf(index, at) };
        return run.status === "skipped" ? run : { ...run, started_at: iso(at), invocation_id: id?.id ?? "inv_1" };
    });
    return {
        name,
        version: 1,
        overlap: "skip",
        catch_up_window: "1h",
        created_at: iso(world.started - 90 * 24 * hour),
        modified_at: iso(world.started - 9 * 24 * hour),
        paused: false,
        runs: 2160,
        history,
        step: interval,
        ...more,
    };
}

export function createSchedules(world) {
    if (world.scenario === "empty") return [];
    const failure = "card_expired: the card of this customer has expired";
    return [
        regular(world, "charge-subscriptions", hour, {
            service: "payments",
            handler: "charge",
            payload: { plan: "monthly", currency: "EUR" },
            cron: ["0 * * * *"],
            time_zone: "America/New_York",
            problem: "the service 'payments' was not found",
        }),
        regular(
            world,
            "daily-report",
            24 * hour,
            {
                service: "checkout",
                handler: "report",
                payload: { recipients: ["sales@example.com", "ada@example.com"], currency: "EUR" },
                cron: ["0 9 * * MON-FRI", "0 12 * * SAT"],
                time_zone: "Europe/Berlin",
                max_runs: 2500,
            },
            (index) => (index % 7 === 3 ? { status: "failed", failure } : { status: "succeeded" }),
        ),
        regular(
            world,
            "restock",
            5 * minute,
            { service: "inventory", handler: "reserve", key: "A-1031", payload: 12, interval: "5m", jitter: "20s" },
            (index, at) => {
                if (index === 0) return { status: "running" };
                if (index !== 4) return { status: "succeeded" };
                return { status: "skipped", reason: "still-running", until: iso(at + 40 * second) };
            },
        ),
        regular(world, hostile.text, hour, {
            service: "emails",
            handler: "send",
            payload: hostile.element,
            interval: "1h",
            paused: true,
            note: hostile.text,
        }),
        { ...regular(world, "trial", hour, { service: "signup", handler: "run", interval: "1h" }), ended: true },
    ];
}

function shown({ step, ended, history, ...schedule }, now = Date.now()) {
    const next = Math.ceil(now / step) * step;
    return {
        ...schedule,
        last_run: history.find(({ status }) => status !== "skipped"),
        ...(!schedule.paused && !ended && { next_run_at: iso(next) }),
    };
}

function start(world, schedule) {
    const parts = [schedule.service, schedule.key, schedule.handler].filter(Boolean);
    return world.add(parts.join("/"), "running", Date.now());
}

export function answerSchedules(world, method, [, name, action], body) {
    if (!name) return [200, { schedules: world.schedules.map((schedule) => shown(schedule)) }];
    const schedule = world.schedules.find((schedule) => schedule.name === name);
    if (!schedule) return [404, { message: `The requested schedule '${name}' does not exist` }];
    if (method === "DELETE") {
        world.schedules = world.schedules.filter((other) => other !== schedule);
        return [204, ""];
    }
    if (action === "times") {
        const first = Math.ceil(Date.now() / schedule.step) * schedule.step;
        const times = schedule.ended
            ? []
            : Array.from({ length: 10 }, (_, index) => iso(first + index * schedule.step));
        return [200, { times }];
    }
    if (action === "trigger") return [202, { invocation_id: start(world, schedule) }];
    if (action === "pause") Object.assign(schedule, { paused: true, note: body.note });
    if (action === "resume") Object.assign(schedule, { paused: false, note: undefined });
    return [200, { ...shown(schedule), history: schedule.history }];
}
