// Answers the admin API with invented data, for work on the UI without a cluster and for its tests.
//
// Scenarios: `empty` (fresh server), `typical` (a shop, every status, hostile texts), `large` (2,000 services, 20,000
// invocations and a journal of 20,000 entries), `old` (typical, without the routes under /api/v1/invocations),
// `failover` (node2 does not respond).
import {
    JournalBuilder,
    hostile,
    hour,
    iso,
    makeId,
    minute,
    random,
    second,
    shopServices,
    toService,
} from "./data.mjs";
import { answerRegistry, fillRegistry } from "./registry.mjs";
import { answerReleases, fillReleases } from "./releases.mjs";
import { answerSchedules, createSchedules } from "./schedules.mjs";
import { answerOperations, answerQuery, createOperations, fillOperations } from "./mock-cluster.mjs";

const deployments = ["dp_14HdPHJ9j3xaxarRuSGMyxr", "dp_15lNk3dHh4I0P0CdYbUf9jr"];

class World {
    constructor(scenario) {
        this.scenario = scenario;
        this.invocations = new Map();
        this.journals = new Map();
        this.next = random(7);
        this.services = [];
        this.started = Date.now();
        this.operations = createOperations(scenario, this.started);
        if (scenario !== "empty") {
            this.services = shopServices.map((service) => toService(service, deployments[0]));
            fillShop(this);
            fillOperations(this);
        }
        if (scenario === "large") fillLarge(this);
        fillRegistry(this);
        fillReleases(this);
        this.schedules = createSchedules(this);
    }

    add(target, status, created, more = {}, journal = null) {
        const id = makeId("inv", this.next);
        const parts = target.split("/");
        const service = this.services.find(({ name }) => name === parts[0]);
        const hasKey = parts.length > 2;
        const type = { VirtualObject: "virtual_object", Workflow: "workflow" }[service?.ty] ?? "service";
        const invocation = {
            id,
            target,
            target_service_name: parts[0],
            ...(hasKey && { target_service_key: parts.slice(1, -1).join("/") }),
            target_handler_name: parts.at(-1),
            target_service_ty: type,
            status,
            created_at: iso(created),
            running_at: iso(created + 4),
            modified_at: iso(journal?.time ?? created + 20),
            invoked_by: "ingress",
            pinned_deployment_id: deployments[0],
            retry_count: 1,
            journal_size: journal?.entries.length ?? 2,
            ...(status === "completed" && {
                completion_result: "success",
                completed_at: iso(journal?.time ?? created + 20),
            }),
            ...more,
        };
        this.invocations.set(id, invocation);
        if (journal) this.journals.set(id, journal);
        return id;
    }
}

const order = (number) =>
    JSON.stringify({
        order: `order-${number}`,
        items: ["A-1031", "B-2207"],
        express: false,
        total: 12807345345345345345,
    });

function fillShop(world) {
    const now = world.started;
    const journal = (start) => new JournalBuilder(start);
    const charge = world.add(
        "payments/charge",
        "completed",
        now - 43.26 * second,
        {},
        journal(now - 43.26 * second)
            .input(`{"amount": 4999, "currency": "EUR"}`)
            .run("authorize", 640)
            .run("capture", 1210)
            .output(`{"receipt": "rc_81723"}`),
    );
    const reserve = world.add(
        "inventory/A-1031/reserve",
        "completed",
        now - 43.85 * second,
        {},
        journal(now - 43.85 * second)
            .input("2")
            .getState("stock", "14")
            .setState("stock", "12")
            .output("12"),
    );
    const send = world.add(
        "emails/send",
        "completed",
        now - 41.18 * second,
        {},
        journal(now - 41.18 * second)
            .input(`{"to": "ada@example.com"}`)
            .run("smtp", 420)
            .output("null"),
    );
    const done = journal(now - 44 * second)
        .input(order(1041))
        .run("validate", 130)
        .call("inventory/A-1031/reserve", reserve, 210, "2", "12");
    done.run("quote", 380)
        .call("payments/charge", charge, 1980, `{"amount": 4999}`, `{"receipt": "rc_81723"}`)
        .run("write order", 92)
        .send("emails/send", send, `{"to": "ada@example.com"}`)
        .output(`{"status": "placed"}`);
    const parent = world.add(
        "checkout/place",
        "completed",
        now - 44 * second,
        { idempotency_key: "order-1041", trace_id: "4bf92f3577b34da6a3ce929d0e0e4736" },
        done,
    );
    for (const id of [charge, reserve, send]) {
        Object.assign(world.invocations.get(id), {
            invoked_by: "service",
            invoked_by_id: parent,
            invoked_by_target: "checkout/place",
        });
    }

    const long = journal(now - 26 * hour)
        .input(order(988))
        .run("reserve parcel", 800)
        .sleep(22 * hour)
        .run("call carrier", 2300)
        .fail("carrier answered 503", 503)
        .sleep(3.9 * hour)
        .run("confirm", 900)
        .output(`"delivered"`);
    world.add("shipping/dispatch", "completed", now - 26 * hour, {}, long);

    const failing = journal(now - 14 * minute)
        .input(order(1038))
        .run("validate", 88)
        .openRun("charge card")
        .wait(300)
        .fail("connect ECONNREFUSED 10.0.4.17:443");
    const failingId = world.add(
        "payments/charge",
        "backing-off",
        now - 14 * minute,
        {
            retry_count: 14,
            last_start_at: iso(now - 9 * second),
            next_retry_at: iso(now + 21 * second),
            last_failure:
                "[500 Internal] connect ECONNREFUSED 10.0.4.17:443\n    at TCPConnectWrap.afterConnect (node:net:1555:16)\n    at charge (payments.ts:41:11)",
            last_failure_error_code: "RT0007",
            last_failure_related_command_index: 2,
        },
        failing,
    );
    const down = journal(now - 90 * second)
        .input(`"PX-1"`)
        .fail("error trying to connect: Connection refused (os error 111)", 500, "RT0010", "");
    world.add(
        "shipping/track",
        "backing-off",
        now - 90 * second,
        {
            retry_count: 8,
            pinned_deployment_id: undefined,
            last_attempt_deployment_id: deployments[0],
            last_start_at: iso(now - 4 * second),
            next_retry_at: iso(now + 12 * second),
            last_failure: "[500 Internal] error trying to connect: Connection refused (os error 111)",
            last_failure_error_code: "RT0010",
        },
        down,
    );
    const waiting = journal(now - 14.2 * minute)
        .input(order(1038))
        .run("validate", 120)
        .call("payments/charge", failingId, null, order(1038));
    const holder = world.add("inventory/B-2207/reserve", "suspended", now - 14.2 * minute, {}, waiting);
    world.holders = [{ service: "inventory", key: "B-2207", id: holder }];
    world.inbox = [1, 2, 3].map((number) =>
        world.add(
            "inventory/B-2207/reserve",
            "pending",
            now - number * 3 * minute,
            { journal_size: 1, pinned_deployment_id: undefined, running_at: undefined },
            journal(now - number * 3 * minute).input("1"),
        ),
    );

    const running = journal(now - 19 * second)
        .input(order(1042))
        .run("validate", 95)
        .run("reserve", 640)
        .openRun("print label");
    world.add("shipping/dispatch", "running", now - 19 * second, { last_start_at: iso(now - 19 * second) }, running);
    const signup = journal(now - 50 * minute)
        .input(`"grace@example.com"`)
        .run("send link", 310)
        .promise("confirmed");
    world.add("signup/grace@example.com/run", "suspended", now - 50 * minute, {}, signup);
    const sleeping = journal(now - 5 * minute)
        .input(order(1031))
        .run("reserve parcel", 700)
        .sleep(2 * hour, false);
    world.add("shipping/dispatch", "suspended", now - 5 * minute, {}, sleeping);
    const paused = journal(now - 3 * hour)
        .input(order(950))
        .run("validate", 80)
        .openRun("refund card")
        .wait(200)
        .fail("card_expired: the card of this customer has expired", 402);
    world.add(
        "payments/refund",
        "paused",
        now - 3 * hour,
        {
            retry_count: 70,
            last_failure: "[500 Internal] card_expired: the card of this customer has expired",
            last_failure_error_code: "RT0007",
        },
        paused,
    );
    world.add(
        "emails/send",
        "scheduled",
        now - 2 * minute,
        { scheduled_start_at: iso(now + 6 * hour), running_at: undefined, journal_size: 1 },
        journal(now - 2 * minute).input(`{"to": "ada@example.com", "template": "review"}`),
    );
    const refused = journal(now - 7 * minute)
        .input(order(1029))
        .run("validate", 70, `{"code":422,"message":"item B-2207 is not sold in DE"}`, "Failure")
        .output(`{"code":422,"message":"item B-2207 is not sold in DE"}`, "Failure");
    world.add(
        "checkout/place",
        "completed",
        now - 7 * minute,
        { completion_result: "failure", completion_failure: "[422] item B-2207 is not sold in DE" },
        refused,
    );
    world.add(
        "checkout/refund",
        "completed",
        now - 33 * minute,
        { completion_result: "failure", completion_failure: "[409 Aborted] killed" },
        journal(now - 33 * minute).input("1"),
    );
    const attack = journal(now - 12 * minute)
        .input(hostile.element)
        .run(hostile.text, 50, hostile.element)
        .run(hostile.direction, 20, hostile.link)
        .run(hostile.long, 10)
        .setState(hostile.text, hostile.text)
        .openRun(hostile.text)
        .fail(hostile.text);
    world.add(
        `inventory/${hostile.text}/reserve`,
        "paused",
        now - 12 * minute,
        { last_failure: `[500 Internal] ${hostile.text}\n${hostile.text}`, idempotency_key: hostile.link },
        attack,
    );
    world.add("checkout/place", "completed", now - 70 * minute, { journal_size: 0 }, journal(now - 70 * minute));
}

function fillLarge(world) {
    for (let number = 1; number <= 2000; number++) {
        world.services.push(toService([`tenant-${number}`, "Service", shopServices[0][2]], deployments[0]));
    }
    const targets = [
        "checkout/place",
        "payments/charge",
        "inventory/A-1031/reserve",
        "shipping/dispatch",
        "emails/send",
    ];
    for (let number = 0; number < 20_000; number++) {
        const failed = world.next() < 0.02;
        const more = failed
            ? { completion_result: "failure", completion_failure: "[500 Internal] carrier answered 503" }
            : {};
        world.add(targets[number % targets.length], "completed", world.started - 60 * second - number * 4200, more);
    }
    const journal = new JournalBuilder(world.started - 3 * hour).input("1");
    for (let number = 0; journal.entries.length < 20_000; number++)
        journal.run(`page ${number}`, 20 + (number % 7) * 30);
    world.add("shipping/track", "completed", world.started - 30 * second, {}, journal);
}

const quoted = (text) => [...text.matchAll(/'((?:[^']|'')*)'/g)].map((match) => match[1].replaceAll("''", "'"));

/** Understands the queries of the UI, by their tables and conditions. */
function runQuery(world, query) {
    const where = query.split(" where ")[1] ?? "";
    const values = quoted(where);
    const limit = Number(/limit (\d+)/.exec(query)?.[1] ?? 1e9);
    const id = values[0];
    if (/from sys_journal_events/.test(query)) return world.journals.get(id)?.events ?? [];
    if (/from sys_journal /.test(query)) return queryJournal(world.journals.get(id), query, limit);
    if (/from sys_keyed_service_status/.test(query))
        return (world.holders ?? []).filter(({ key }) => key === values[1]).map(({ id }) => ({ invocation_id: id }));
    if (/from sys_inbox/.test(query))
        return values[1] === "B-2207" ? world.inbox.map((id, index) => ({ id, sequence_number: index })) : [];
    const all = [...world.invocations.values()];
    if (/group by/.test(query)) return countInvocations(all);
    if (/where id in/.test(query)) return values.flatMap((id) => world.invocations.get(id) ?? []);
    const column = (name) => quoted(new RegExp(`${name} (?:in|=) (\\([^)]*\\)|'(?:[^']|'')*')`).exec(where)?.[1] ?? "");
    const conditions = ["status", "completion_result", "target_service_name", "target_service_key"].map((name) => [
        name,
        column(name),
    ]);
    return all
        .filter((row) => conditions.every(([name, wanted]) => wanted.length === 0 || wanted.includes(row[name])))
        .slice(0, limit);
}

function queryJournal(journal, query, limit) {
    if (!journal) return [];
    const from = Number(/index >= (\d+)/.exec(query)?.[1] ?? 0);
    const entries = /order by index desc/.test(query) ? journal.entries.toReversed() : journal.entries.slice(from);
    if (!/entry_json/.test(query)) return entries.slice(0, limit);
    const index = Number(/index = (\d+)/.exec(query)?.[1]);
    return [
        {
            entry_json: JSON.stringify({
                Command: { Input: { payload: [...Buffer.from(journal.payloads.get(index) ?? "")] } },
            }),
        },
    ];
}

function countInvocations(all) {
    const counts = new Map();
    for (const { target_service_name: service, status } of all) {
        const key = `${service} ${status}`;
        counts.set(key, { service, status, count: (counts.get(key)?.count ?? 0) + 1 });
    }
    return [...counts.values()];
}

function summary(world, search) {
    const [service, status, before] = ["service", "status", "before"].map((name) => search.get(name));
    const limit = Number(search.get("limit") ?? 50);
    const all = [...world.invocations.values()].sort((a, b) => b.created_at.localeCompare(a.created_at));
    if (search.get("order") === "oldest") all.reverse();
    const matching = all.filter(
        (row) => (!service || row.target_service_name === service) && (!status || row.status === status),
    );
    const from = Number(before ?? 0);
    const latest = matching
        .slice(from, from + limit)
        .map(({ completion_result, completion_failure, scheduled_start_at, ...row }) => row);
    return {
        counts: countInvocations(all),
        latest,
        complete: true,
        next: from + limit < matching.length ? String(from + limit) : null,
    };
}

function change(world, id, action) {
    const invocation = world.invocations.get(id);
    if (!invocation) return [404, { message: `Invocation '${id}' not found` }];
    const isCompleted = invocation.status === "completed";
    if (action === "restart-as-new") {
        if (!isCompleted) return [409, { message: "The invocation has not completed yet" }];
        const started = world.add(
            invocation.target,
            "running",
            Date.now(),
            { restarted_from: id },
            new JournalBuilder(Date.now()).input("1").openRun("validate"),
        );
        return [200, { new_invocation_id: started }];
    }
    const isDropped = invocation.status === "scheduled" && (action === "cancel" || action === "kill");
    if (action === "purge" || isDropped) world.invocations.delete(id);
    else if (isCompleted) return [409, { message: "The invocation has completed already" }];
    else if (action === "pause") Object.assign(invocation, { status: "paused" });
    else if (action === "resume") Object.assign(invocation, { status: "running", last_start_at: iso(Date.now()) });
    else
        Object.assign(invocation, {
            status: "completed",
            completed_at: iso(Date.now()),
            completion_result: "failure",
            completion_failure: action === "kill" ? "[409] killed" : "[409] cancelled",
        });
    return [200, {}];
}

/** Returns a status and a JSON body, or bytes. */
function answer(world, method, parts, search, body) {
    const [first, second, third, fourth, fifth, sixth, seventh] = parts;
    const path = parts.join("/");
    if (path === "health") return [200, ""];
    if (path === "version")
        return [
            200,
            {
                version: "1.7.12",
                min_admin_api_version: 2,
                max_admin_api_version: 4,
                ingress_endpoint: `${world.origin}/.ingress/`,
                features: { vqueues: false },
            },
        ];
    if (path === "query")
        return answerQuery(world, body.query) ?? [200, { rows: runQuery(world, body.query.replace(/\s+/g, " ")) }];
    if (first === "schedules") return answerSchedules(world, method, parts, body);
    const operated = answerOperations(world, method, parts, search, body);
    if (operated) return operated;
    if (path === "services") return [200, { services: world.services }];
    if (first === "services" && parts.length === 2) {
        const service = world.services.find(({ name }) => name === second);
        return service ? [200, service] : [404, { message: `The requested service '${second}' does not exist` }];
    }
    if (first === "invocations" && method === "PATCH") return change(world, second, third);
    if (first === "internal") {
        const results = body.invocation_ids.map((id) => [id, ...change(world, id, third)]);
        const failed = results.flatMap(([id, status, { message }]) =>
            status === 200 ? [] : [{ invocation_id: id, error: message }],
        );
        const succeeded = results.flatMap(([id, status, answer]) => {
            if (status !== 200) return [];
            return [
                answer.new_invocation_id ? { old_invocation_id: id, new_invocation_id: answer.new_invocation_id } : id,
            ];
        });
        return [200, { succeeded, failed }];
    }
    if (third === "incidents") return [200, { incidents: [], more: 0, complete: true }];
    if (third === "invocations" && world.scenario !== "old") {
        if (fourth === "summary") return [200, summary(world, search)];
        if (fifth === "journal") return payload(world.journals.get(fourth), Number(sixth), seventh);
    }
    return [404, ""];
}

function payload(journal, index, part) {
    const entry = journal?.entries[index];
    if (!entry) return [404, ""];
    if (part === "input" || !/"(result_)?completion_id"/.test(entry.entry_lite_json))
        return [200, Buffer.from(journal.payloads.get(index))];
    const body = Object.values(JSON.parse(entry.entry_lite_json).Command)[0];
    const id = body.result_completion_id ?? body.completion_id;
    const result = journal.entries.find(
        ({ entry_lite_json: lite }) => lite.includes(`"CompletionId":${id}}`) && !lite.includes(`"InvocationId"`),
    );
    return [200, Buffer.from(journal.payloads.get(result?.index) ?? "")];
}

/** Reports changes of an invocation until the client leaves. */
function watchInvocation(world, id, response) {
    response.writeHead(200, { "content-type": "text/event-stream" });
    response.flushHeaders();
    let last;
    const timer = setInterval(() => {
        const { status, modified_at, journal_size } = world.invocations.get(id) ?? {};
        const data = JSON.stringify({ id, status, modified_at, journal_size });
        if (last && data !== last) response.write(`data: ${data}\n\n`);
        last = data;
    }, 100);
    response.on("close", () => clearInterval(timer));
}

/** `prefix` is where a browser finds the API. */
export function createMock(scenario, prefix = "") {
    const world = new World(scenario);
    return async (request, response) => {
        const url = new URL(request.url, "http://localhost");
        if (url.pathname === "/api/v1/watch" && scenario !== "old")
            return watchInvocation(world, url.searchParams.get("id"), response);
        const chunks = [];
        for await (const chunk of request) chunks.push(chunk);
        const text = Buffer.concat(chunks).toString();
        const parts = url.pathname.split("/").filter(Boolean).map(decodeURIComponent);
        const body = /json/.test(request.headers["content-type"]) ? JSON.parse(text) : {};
        world.origin = `http://${request.headers.host}${prefix}`;
        const [status, content, headers] =
            (await answerRegistry(world, request.method, parts, body, text, url.searchParams)) ??
            answerReleases(world, parts, url.searchParams, body) ??
            answer(world, request.method, parts, url.searchParams, body);
        const isBytes = Buffer.isBuffer(content) || content === "";
        const bytes = isBytes ? content : JSON.stringify(content);
        response.writeHead(status, {
            "content-type": isBytes ? "application/octet-stream" : "application/json",
            "content-length": Buffer.byteLength(bytes),
            ...headers,
        });
        response.end(bytes);
    };
}
