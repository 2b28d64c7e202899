// The part of the mock for releases and repairs: traffic, replays, moves, figures, searches and explanations.
import { JournalBuilder, hostile, hour, iso, minute, random } from "./data.mjs";

/** Adds the traffic, and invocations to repair, to a world that has deployments already. */
export function fillReleases(world) {
    world.standby = new Set();
    world.ramps = new Map();
    world.releases = [];
    if (world.services.length === 0) return;
    const start = world.started - 80 * minute;
    const journal = () => new JournalBuilder(start).input("1");
    const labels = JSON.stringify({ customer: "C-77", note: hostile.text });
    const awakeables = ["sign_1hQ7mXk2Lp9VbNc4RtYs8WdFg3ZaAAAAEQ"];
    world.add("signup/A-1042/run", "suspended", start, { labels, awakeables }, journal().run("ask for approval", 90));
    const unpinned = { pinned_deployment_id: undefined, running_at: undefined };
    world.add("payments/refund", "ready", start, { ...unpinned, waits_for_rule: "service:payments" }, journal());
    const failure = { completion_result: "failure", completion_failure: "[422] address rejected" };
    world.add("signup/A-1040/run", "completed", start, failure, journal().run("verify", 40));
}

const deploymentOf = (row) => row.pinned_deployment_id ?? row.last_attempt_deployment_id ?? null;
const currentOf = (world, name) => world.services.find((service) => service.name === name)?.deployment_id;
const offers = (deployment, name) => deployment.services.some((service) => service.name === name);

function shareOf(world, { id, uri, arn, created_at, services }) {
    const ramp = world.ramps.get(id) ?? null;
    const percentOf = (name) => {
        const candidate = world.deployments.find((other) => world.ramps.has(other.id) && offers(other, name));
        const taken = world.ramps.get(candidate?.id)?.percent ?? 0;
        return ramp ? taken : currentOf(world, name) === id ? 100 - taken : 0;
    };
    const shares = services.map((service) => ({ ...service, percent: percentOf(service.name) }));
    const isCurrent = shares.some(({ percent }) => percent > 0);
    const state = ramp ? "candidate" : world.standby.has(id) ? "standby" : isCurrent ? "current" : "previous";
    return { id, address: uri ?? arn, created_at, state, services: shares, ramp };
}

function releasesOf(world, deployments = world.deployments) {
    const registered = deployments.map(({ id, created_at: at }) => ({ at, deployment: id, kind: "registered" }));
    const changed = world.releases.filter((release) => deployments.some(({ id }) => id === release.deployment));
    return [...registered, ...changed].map((it) => ({ reason: null, ...it })).sort((a, b) => a.at.localeCompare(b.at));
}

function changeTraffic(world, deployment, { percent, steps, every }) {
    const { id } = deployment;
    const record = (kind) => world.releases.push({ at: iso(Date.now()), deployment: id, kind });
    const own = world.services.filter(({ name }) => offers(deployment, name));
    if (steps) {
        if (!/^\d+[smh]$/.test(every)) return [422, { message: `every: invalid duration '${every}'` }];
        const sides = {
            candidate: { attempted: 12, failing: 3, succeeded: 9, overdue: 0 },
            current: { attempted: 228, failing: 1, succeeded: 227, overdue: 0 },
        };
        world.ramps.set(id, {
            steps,
            percent: steps[0],
            every,
            next_at: iso(Date.now() + 10 * minute),
            ...sides,
            handlers: [{ name: "checkout/run", ...sides }],
            held: "checkout/run may fail or hang more often",
        });
        record("ramp-started");
        return [200, shareOf(world, deployment)];
    }
    world.ramps.delete(id);
    world.standby[percent === 0 ? "add" : "delete"](id);
    for (const service of own) {
        const earlier = world.deployments.find((other) => !world.standby.has(other.id) && offers(other, service.name));
        if (percent === 100) service.deployment_id = id;
        else if (service.deployment_id === id) service.deployment_id = earlier?.id ?? id;
    }
    record(percent === 0 ? "rolled-back" : "promoted");
    return [200, shareOf(world, deployment)];
}

/** Why a deployment cannot be removed without force, or null. */
export function refusalToRemove(world, id) {
    const service = world.services.find(({ deployment_id }) => deployment_id === id);
    const open = [...world.invocations.values()].filter((it) => it.status !== "completed" && deploymentOf(it) === id);
    if (service) return `cannot delete deployment ${id}: it receives the new invocations of service '${service.name}'`;
    return open.length > 0 ? `cannot delete deployment ${id}: unfinished invocations need it (${open.length})` : null;
}

/** The new code of `signup` has another first step. */
function replay(world, to, body, isMove) {
    if (body.invocation_ids.length > 100) return [400, { message: "use at most 100 ids" }];
    const results = body.invocation_ids.map((id) => {
        const invocation = world.invocations.get(id);
        const result = { invocation_id: id, target: invocation.target, step: null, reason: null, message: null };
        if (invocation.target_service_name === "signup") {
            const reason = `step 1 was Run 'send link', but the code now does ${hostile.text}`;
            return { ...result, verdict: "incompatible", step: 1, reason, ...(isMove && { moved: false }) };
        }
        if (!isMove) return { ...result, verdict: "compatible" };
        const reason = invocation.status === "running" ? "an attempt is running" : null;
        if (!reason && !body.dry_run) invocation.pinned_deployment_id = to;
        if (!reason && !body.dry_run && body.resume && invocation.status === "paused") invocation.status = "running";
        return { ...result, verdict: "compatible", reason, moved: !reason };
    });
    return [200, { results }];
}

function figures(world, name, search) {
    const [length, period] = search.get("last") === "1h" ? [hour, minute] : [24 * hour, 10 * minute];
    const to = Date.now();
    const from = Math.floor((to - length) / period) * period;
    const next = random(3);
    const deployments = world.deployments.filter((deployment) => offers(deployment, name));
    const handlers = (world.services.find((service) => service.name === name)?.handlers ?? [])
        .map((handler) => handler.name)
        .filter((handler) => handler === (search.get("handler") ?? handler));
    const histories = new Map();
    for (let at = from; at < to; at += period) {
        const { id } = deployments.find(({ created_at }) => created_at <= iso(at)) ?? {};
        const counts = { succeeded: 80 + Math.floor(next() * 40), failed: Math.floor(next() * 1.2) };
        const times = { p50_ms: 120 + next() * 20, p99_ms: 700 + next() * 300 };
        const row = { at: iso(at), ...counts, failed_attempts: Math.floor(next() * 6), ...times };
        if (id) histories.set(id, [...(histories.get(id) ?? []), row]);
    }
    const totalOf = (periods) =>
        Object.fromEntries(
            ["succeeded", "failed", "failed_attempts"].map((count) => [
                count,
                Math.round(periods.reduce((sum, row) => sum + row[count], 0) / handlers.length),
            ]),
        );
    return {
        from: iso(from),
        to: iso(to),
        period_ms: period,
        complete: world.scenario !== "failover",
        totals: handlers.flatMap((handler) =>
            [...histories].map(([deployment, all]) => ({
                handler,
                deployment,
                ...totalOf(all),
                p50_ms: 130,
                p99_ms: 900,
            })),
        ),
        deployments: [...histories].map(([deployment, periods]) => ({ deployment, periods })),
        releases: releasesOf(world, deployments).filter(({ at }) => at >= iso(from)),
    };
}

function searchInvocations(world, search) {
    const { q, service, status, deployment, order, after = "", limit = 50 } = Object.fromEntries(search);
    const namesOf = ({ id, target_service_name: service, target_service_key: key, idempotency_key, labels }) => [
        ...[id, key, `${service}/${key}`, idempotency_key],
        ...Object.entries(JSON.parse(labels ?? "{}")).flatMap(([name, value]) => [value, `${name}=${value}`]),
    ];
    const groupOf = (row) => ({ success: "succeeded", failure: "failed" })[row.completion_result] ?? "unfinished";
    const all = [...world.invocations.values()]
        .filter((row) => (!q || namesOf(row).includes(q)) && (!service || row.target_service_name === service))
        .filter((row) => !status || status === row.status || status === groupOf(row))
        .filter((row) => !deployment || deploymentOf(row) === deployment)
        .map((row) => ({ ...row, key: row.target_service_key ?? null, labels: JSON.parse(row.labels ?? "{}") }));
    if (order !== "id") {
        all.sort((a, b) => b.created_at.localeCompare(a.created_at));
        return { invocations: all.slice(0, limit), count: all.length, complete: true, next: null };
    }
    const later = all.filter(({ id }) => id > after).sort((a, b) => (a.id < b.id ? -1 : 1));
    const invocations = later.slice(0, limit);
    return { invocations, count: null, complete: true, next: later.length > limit ? invocations.at(-1).id : null };
}

function causeOf(world, row) {
    const failure = row.last_failure?.split("\n")[0];
    if (row.waits_for_rule) return { waits_for: "limit", rule: row.waits_for_rule };
    if (row.status === "pending") return { waits_for: "key", key: row.target_service_key, next: world.holders[0].id };
    if (row.status === "scheduled") return { waits_for: "schedule", until: row.scheduled_start_at };
    if (row.status === "backing-off") return { waits_for: "retry", until: row.next_retry_at, failure };
    if (row.status !== "suspended") return { waits_for: row.status, failure };
    const last = world.journals.get(row.id)?.entries.findLast(({ entry_type }) => entry_type.startsWith("Command"));
    const { Sleep, GetPromise, Call } = JSON.parse(last?.entry_lite_json ?? "{}").Command ?? {};
    if (Sleep) return { waits_for: "sleep", until: iso(Sleep.wake_up_time) };
    if (GetPromise) return { waits_for: "promise", name: GetPromise.key };
    return Call ? { waits_for: "call", next: Call.invocation_id } : { waits_for: "signal" };
}

function linkOf(world, row) {
    const { id, target, status, awakeables = [] } = row;
    const cause = causeOf(world, row);
    const fails = status === "paused" || status === "backing-off";
    const isOld = row.pinned_deployment_id && row.pinned_deployment_id !== currentOf(world, row.target_service_name);
    const allowed = {
        resume: fails,
        "resume-on-latest": fails && isOld,
        wake: cause.waits_for === "sleep" || cause.waits_for === "schedule",
        "complete-awakeable": awakeables.length > 0,
        pause: ["running", "backing-off", "suspended"].includes(status),
        cancel: status !== "completed",
        kill: status !== "completed",
        restart: status === "completed" && row.target_service_ty !== "workflow",
        purge: status === "completed",
    };
    const actions = Object.keys(allowed).filter((action) => allowed[action]);
    return { id, target, ...cause, deployment: deploymentOf(row) ?? undefined, awakeables, actions };
}

function explain(world, invocation) {
    const links = [linkOf(world, invocation)];
    while (world.invocations.has(links.at(-1).next))
        links.push(linkOf(world, world.invocations.get(links.at(-1).next)));
    const { actions, waits_for: cause } = links.at(-1);
    const advised = ["resume-on-latest", "wake", "complete-awakeable"].find((action) => actions.includes(action));
    const advice = advised ?? { retry: "release", paused: "resume", limit: "change-rule" }[cause] ?? null;
    return { links, end: "cause", advice };
}

function answerInvocation(world, id, part) {
    const invocation = world.invocations.get(id);
    if (!invocation) return [404, { message: `Invocation '${id}' not found` }];
    if (part === "why") return [200, explain(world, invocation)];
    if (part === "export") return [200, { invocation_id: id, journal: [] }];
    Object.assign(invocation, { status: "running", awakeables: [], modified_at: iso(Date.now()) });
    return [200, ""];
}

/** Returns a status and a body, or null if the request is for another part of the mock. */
export function answerReleases(world, [api, , kind, id, part], search, body) {
    if (api !== "api" || world.scenario === "old") return null;
    if (kind === "traffic") {
        const deployments = world.deployments.map((deployment) => shareOf(world, deployment)).reverse();
        return [200, { deployments, releases: releasesOf(world) }];
    }
    if (kind === "services" && part === "figures") return [200, figures(world, id, search)];
    if (kind === "invocations" && !id) return [200, searchInvocations(world, search)];
    if (kind === "invocations" && ["why", "export", "wake", "awakeables"].includes(part))
        return answerInvocation(world, id, part);
    const deployment = kind === "deployments" && world.deployments.find((other) => other.id === id);
    if (!deployment) return null;
    return part === "traffic" ? changeTraffic(world, deployment, body) : replay(world, id, body, part === "moves");
}
