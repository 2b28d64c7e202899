// Data for the mock: a small shop, with every status and with hostile texts.
const second = 1000;
const minute = 60 * second;
const hour = 60 * minute;

/** The same numbers at every start, so that screenshots can be compared. */
export function random(seed) {
    let state = seed;
    return () => {
        state = (state + 0x6d2b79f5) | 0;
        let mixed = Math.imul(state ^ (state >>> 15), 1 | state);
        mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), 61 | mixed);
        return ((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32;
    };
}

const letters = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
export function makeId(prefix, next) {
    return `${prefix}_1${Array.from({ length: 33 }, () => letters[Math.floor(next() * 62)]).join("")}`;
}

export const iso = (time) => new Date(time).toISOString();

export const hostile = {
    text: `<img src=x onerror="alert(1)"></script><script>alert(2)</script>`,
    link: "javascript:alert(3)",
    element: `{"type":"b","props":{"dangerouslySetInnerHTML":{"__html":"<img src=x onerror=alert(4)>"}},"__k":null,"constructor":null}`,
    long: "x".repeat(300),
    direction: "\u202Eevil\u202C",
};

const handler = (name, ty, more = {}) => ({
    name,
    ...(ty && { ty }),
    public: true,
    input_description: "application/json",
    output_description: "application/json",
    retry_policy: { max_attempts: null },
    ...more,
});

const orderSchema = {
    type: "object",
    title: "Order",
    required: ["order", "items"],
    properties: {
        order: { type: "string" },
        items: { type: "array", items: { type: "string" } },
        express: { type: "boolean" },
    },
};

export const shopServices = [
    [
        "checkout",
        "Service",
        [
            handler("place", null, {
                input_json_schema: orderSchema,
                documentation: "Places an order and waits for its payment.",
            }),
            handler("refund"),
        ],
    ],
    [
        "inventory",
        "VirtualObject",
        [handler("reserve", "Exclusive"), handler("release", "Exclusive"), handler("count", "Shared")],
    ],
    ["payments", "Service", [handler("charge"), handler("refund")]],
    ["shipping", "Service", [handler("dispatch"), handler("track")]],
    ["signup", "Workflow", [handler("run", "Workflow"), handler("confirm", "Shared")]],
    ["emails", "Service", [handler("send", null, { public: false })]],
];

export function toService([name, ty, handlers], deployment) {
    return {
        name,
        ty,
        handlers,
        deployment_id: deployment,
        revision: 3,
        public: true,
        idempotency_retention: "1d",
        ...(ty === "Workflow" && { workflow_completion_retention: "1d" }),
        journal_retention: "1d",
        inactivity_timeout: "1m",
        abort_timeout: "10m",
        enable_lazy_state: false,
        retry_policy: {
            initial_interval: "500ms",
            exponentiation_factor: 2,
            max_attempts: 70,
            max_interval: "1m",
            on_max_attempts: "Pause",
        },
    };
}

/** Builds a journal one entry after another. */
export class JournalBuilder {
    entries = [];
    events = [];
    completion = 0;
    commands = 0;

    constructor(start) {
        this.time = start;
    }

    wait(ms) {
        this.time += ms;
        return this;
    }

    push(type, lite, payload, more = {}) {
        const index = this.entries.length;
        const entry = {
            index,
            entry_type: type,
            appended_at: iso(this.time),
            raw_length: (payload ?? "").length + 12,
            entry_lite_json: JSON.stringify(lite),
            ...more,
        };
        this.entries.push(entry);
        this.payloads ??= new Map();
        this.payloads.set(index, payload ?? "");
        return index;
    }

    command(kind, body, payload, more) {
        this.commands += 1;
        return this.push(`Command: ${kind}`, { Command: { [kind]: body } }, payload, {
            name: body.name ?? "",
            ...more,
        });
    }

    complete(kind, id, payload, result = "Success") {
        this.push(
            `Notification: ${kind}`,
            { Notification: { ty: { Completion: kind }, id: { CompletionId: id }, result } },
            payload,
        );
        return this;
    }

    input(payload) {
        this.command("Input", {}, payload);
        return this.wait(8);
    }

    output(payload, result = "Success") {
        this.command("Output", { result }, payload);
        return this;
    }

    run(name, ms, payload = `"${name} done"`, result = "Success") {
        const id = ++this.completion;
        this.command("Run", { completion_id: id, name });
        this.wait(ms).complete("Run", id, payload, result);
        return this.wait(3);
    }

    openRun(name) {
        this.command("Run", { completion_id: ++this.completion, name });
        return this;
    }

    sleep(ms, done = true) {
        const id = ++this.completion;
        this.command("Sleep", { wake_up_time: this.time + ms, completion_id: id });
        if (done) this.wait(ms).complete("Sleep", id, "", "Void");
        return this;
    }

    promise(key) {
        this.command("GetPromise", { key, completion_id: ++this.completion });
        return this;
    }

    call(target, callee, ms, payload, result) {
        const first = ++this.completion;
        const second = ++this.completion;
        const body = { invocation_id: callee, invocation_id_completion_id: first, result_completion_id: second };
        this.command("Call", body, payload, { invoked_target: target, name: "" });
        this.complete("CallInvocationId", first, "", "InvocationId");
        if (ms !== null) this.wait(ms).complete("Call", second, result);
        return this;
    }

    send(target, callee, payload) {
        const first = ++this.completion;
        this.command(
            "OneWayCall",
            { invocation_id: callee, invoke_time: 0, invocation_id_completion_id: first },
            payload,
            { invoked_target: target, name: "" },
        );
        return this.complete("CallInvocationId", first, "", "InvocationId");
    }

    setState(key, value) {
        this.command("SetState", { key }, value);
        return this.wait(2);
    }

    getState(key, value) {
        this.command("GetEagerState", { key, result: value ? "Success" : "Void" }, value);
        return this.wait(1);
    }

    fail(
        message,
        code = 500,
        documented = "RT0007",
        stack = "    at charge (payments.ts:41:11)\n    at process.processTicksAndRejections (node:internal/process/task_queues:95:5)",
    ) {
        this.events.push({
            after_journal_entry_index: this.entries.length - 1,
            appended_at: iso(this.time),
            event_type: "TransientError",
            event_json: JSON.stringify({
                ty: "TransientError",
                error_code: code,
                error_message: message,
                error_stacktrace: stack,
                restate_doc_error_code: documented,
                related_command_index: this.commands - 1,
            }),
        });
        return this;
    }
}

export { second, minute, hour };
