// The part of the mock for operators: nodes, partitions, history, limits, Kafka and the SQL console.
//
// In the scenario `failover`, node2 does not respond.
import { JournalBuilder, hostile, hour, iso, minute, second } from "./data.mjs";

const partitionCount = 24;

/** What operators can change. */
export function createOperations(scenario, now) {
    const isEmpty = scenario === "empty";
    const names = isEmpty ? ["node1"] : ["node1", "node2", "node3"];
    const nodes = names.map((name, index) => ({ id: `N${index + 1}`, name, state: "active", isDown: false }));
    if (scenario === "failover") nodes[1].isDown = true;
    const up = nodes.filter((node) => !node.isDown);
    const rule = (pattern, concurrency, description, disabled = false) => ({
        pattern,
        concurrency,
        description,
        disabled,
        version: 3,
        last_modified: iso(now - 4 * hour),
    });
    return {
        started: now,
        nodes,
        leaders: Array.from({ length: partitionCount }, (_, partition) => up[partition % up.length].id),
        events: isEmpty ? [] : historyOf(now, scenario),
        rules: isEmpty
            ? []
            : [
                  rule("*", 200, "Default for every tenant"),
                  rule("acme", 20, "Contract of 2026"),
                  rule("acme/reports", 2),
                  rule("trial", 1, hostile.text),
                  rule("imports/*", 8, undefined, true),
              ],
        kafkaClusters: isEmpty
            ? []
            : [
                  {
                      name: "orders",
                      properties: {
                          "bootstrap.servers": "kafka-1.internal:9092,kafka-2.internal:9092",
                          "sasl.password": "***",
                          "security.protocol": "SASL_SSL",
                      },
                      created_at: iso(now - 40 * 24 * hour),
                  },
              ],
        subscriptions: isEmpty
            ? []
            : [
                  subscription("orders", "placed", "checkout/place", 1),
                  subscription("orders", "returned", "checkout/refund", 2),
              ],
    };
}

const subscription = (cluster, topic, handler, number) => ({
    id: `sub_1${String(number).repeat(22)}`,
    source: `kafka://${cluster}/${topic}`,
    sink: `service://${handler}`,
    options: { "auto.offset.reset": "earliest", "group.id": "checkout" },
});

function historyOf(now, scenario) {
    const event = (ago, kind, more) => ({
        at: iso(now - ago),
        kind,
        partition: null,
        node: null,
        from: null,
        code: null,
        subjects: [],
        message: kind,
        ...more,
    });
    const failover = (ago) => [
        event(ago, "node-failed", { node: "N2", message: "N2 has failed" }),
        ...[1, 4, 7, 10, 13, 16, 19, 22].map((partition, index) =>
            event(ago - 900 - index * 12, "leader-changed", {
                partition,
                node: index % 2 ? "N1" : "N3",
                from: "N2",
                message: `${index % 2 ? "N1" : "N3"} leads partition ${partition} instead of N2`,
            }),
        ),
    ];
    const disk = {
        code: "disk-nearly-full",
        subjects: ["N3"],
        message: "N3 (node3) has 1870 MiB of disk space left and rejects writes below 1024 MiB",
    };
    const past = [
        event(9 * hour, "problem", disk),
        event(8.2 * hour, "problem-resolved", disk),
        ...failover(21 * minute),
        event(19 * minute, "node-returned", { node: "N2", message: "N2 is reachable again" }),
        event(18.6 * minute, "leader-changed", { partition: 4, node: "N2", from: "N1" }),
        event(18.6 * minute, "leader-changed", { partition: 10, node: "N2", from: "N1" }),
    ];
    return scenario === "failover" ? [...past, ...failover(40 * second)] : past;
}

/** A run with parallel steps that went on after the failover of its partition. */
export function fillOperations(world) {
    const start = world.started - 21 * minute - 2.4 * second;
    const journal = new JournalBuilder(start).input(`{"report": "2026-11"}`).run("read orders", 700);
    const first = ++journal.completion;
    const second_ = ++journal.completion;
    const third = ++journal.completion;
    journal.command("Run", { completion_id: first, name: "sum by country" });
    journal.command("Run", { completion_id: second_, name: "draw charts" });
    journal.command("Run", { completion_id: third, name: "sum by product" });
    journal.wait(420).complete("Run", first, "1");
    journal.wait(310).complete("Run", third, "1");
    journal.wait(3100).complete("Run", second_, "1");
    journal.wait(4).run("store report", 640).output(`"report-2026-11.pdf"`);
    world.add("checkout/report", "completed", start, {}, journal);
}

export function clusterStats({ scenario, operations }) {
    const { nodes, leaders, started } = operations;
    const uptime = 3 * 24 * hour + Date.now() - started;
    const members = nodes.map((node, index) => memberOf(node, index, leaders, uptime));
    const partitions = leaders.map((leader, partition) => ({
        partition,
        leader,
        leader_name: nodes.find(({ id }) => id === leader).name,
        epoch: 7,
        state: "active",
        replicas: nodes.map(({ id, name, isDown }, index) => ({
            node: id,
            name,
            role: isDown ? null : id === leader ? "leader" : "follower",
            state: isDown ? "unreachable" : index === 2 && partition === 9 ? "catching-up" : "active",
            applied: isDown ? null : 18231 + partition,
            durable: isDown ? null : 18200,
            lag: isDown ? null : index === 2 && partition === 9 ? 13310 : 0,
            problem: null,
        })),
    }));
    const problems = [];
    if (scenario === "large") {
        problems.push({
            severity: "warning",
            code: "disk-nearly-full",
            subjects: ["N3"],
            message: "N3 (node3) has 1870 MiB of disk space left and rejects writes below 1024 MiB",
            advice: "free disk space",
        });
    }
    for (const { id, name } of nodes.filter((node) => node.isDown)) {
        problems.push({
            severity: "warning",
            code: "node-unreachable",
            subjects: [id],
            message: `${name} does not respond`,
            advice: "Check that the process is running and that the other nodes can reach its address.",
        });
    }
    return {
        cluster_name: "shop",
        fingerprint: "8f14e45fceea167a",
        status: problems.length > 0 ? "degraded" : "healthy",
        answered_by: "N1",
        leader: "N1",
        leader_name: "node1",
        metadata_version: 212,
        nodes_total: nodes.length,
        nodes_alive: nodes.filter((node) => !node.isDown).length,
        partitions_total: partitionCount,
        partitions_active: partitionCount,
        replication: { replicas: 0, write_quorum: 0 },
        members,
        partitions,
        problems,
    };
}

function memberOf({ id, name, state, isDown }, index, leaders, uptime) {
    const known = (value) => (isDown ? null : value);
    const leads = leaders.filter((leader) => leader === id).length;
    // Load that changes slowly, so that the lines of the page are not straight.
    const wave = (period) => uptime + period * 0.3 * Math.sin(uptime / period + index);
    const busy = wave(9000) / 1000;
    return {
        node: id,
        name,
        generation: 4,
        address: `http://10.0.0.${index + 1}:5122/`,
        ingress_address: `http://10.0.0.${index + 1}:8080/`,
        admin_address: `http://10.0.0.${index + 1}:9070/`,
        roles: ["admin", "http-ingress", "log-server", "metadata-server", "worker"],
        location: `zone-${"abc"[index]}`,
        status: isDown ? "dead" : "alive",
        state,
        phase: known("alive"),
        ready: known(true),
        unready_reason: null,
        unreachable_reason: isDown ? "timed out after 2s" : null,
        version: known("0.1.0"),
        uptime_ms: known(uptime + index * 1234567),
        panics: known(0),
        disk: known({ full: false, free_bytes: (212 - index * 31) * 1e9, free_bytes_min: 1e9 }),
        leads: known(leads),
        follows: known(partitionCount - leads),
        load: known({
            invocations_completed: Math.round(busy * 31 * leads),
            invocations_invoked: 40 + index,
            attempts_running: 12 + index * 3,
            attempts_started: Math.round(busy * 34 * leads),
            attempts_failed: Math.round((uptime / 1000) * 0.4),
            ingress_requests: Math.round(busy * (210 + index * 15)),
            log_records: Math.round(busy * 96 * leads),
            append_p50_us: 890 + index * 40,
            append_p99_us: 2900 + index * 310,
            resident_bytes: (612 + index * 45) * 1e6,
            cpu_ms: Math.round(uptime * (0.62 + index * 0.11)),
            uptime_ms: uptime + index * 1234567,
        }),
    };
}

const columnsOf = {
    sys_invocation: "id:Utf8 target:Utf8 status:Utf8 created_at:Timestamp retry_count:UInt64 last_failure:Utf8",
    sys_journal: "id:Utf8 index:UInt32 entry_type:Utf8 name:Utf8 appended_at:Timestamp raw_length:UInt64",
    sys_inbox: "id:Utf8 service_name:Utf8 service_key:Utf8 sequence_number:UInt64",
    state: "service_name:Utf8 service_key:Utf8 key:Utf8 value_utf8:Utf8 value_length:UInt64",
    partitions: "partition_id:UInt32 leader_plain_node_id:Utf8 leader_epoch:UInt64",
    nodes: "plain_node_id:Utf8 name:Utf8 state:Utf8 location:Utf8",
};

/** Rows of the tables that only operators read, or null for others. Returns a status and a body. */
export function answerQuery({ operations, scenario }, query) {
    const text = query.replace(/\s+/g, " ");
    const rows = (rows) => [200, { rows }];
    if (/^\s*(update|delete|insert|drop)\b/i.test(query))
        return [400, { message: "Datafusion error: Error during planning: DML not supported: Update" }];
    const typo = /\b(form|selec|wher)\b/i.exec(query);
    if (typo) {
        const lines = query.slice(0, typo.index).split("\n");
        const at = `Line: ${lines.length}, Column: ${lines.at(-1).length + 1}`;
        const message = `Datafusion error: SQL error: ParserError("Expected: end of statement, found: ${typo[0]} at ${at}")`;
        return [400, { message }];
    }
    if (/information_schema\.columns/.test(text)) {
        return rows(
            Object.entries(columnsOf).flatMap(([table_name, columns]) =>
                columns.split(" ").map((column) => {
                    const [column_name, data_type] = column.split(":");
                    return { table_name, column_name, data_type };
                }),
            ),
        );
    }
    if (/from partitions .*join/.test(text)) return rows([{ partition_id: 7 }]);
    if (/from log_replicas/.test(text)) {
        return rows(
            operations.nodes.map(({ id, isDown }) =>
                isDown
                    ? { plain_node_id: id, unreachable: "timed out after 2s" }
                    : {
                          plain_node_id: id,
                          promised_epoch: 7,
                          trimmed_lsn: 12000,
                          committed_lsn: 18240,
                          tail_lsn: 18241,
                      },
            ),
        );
    }
    if (/from log_segments/.test(text)) {
        const replica_set = operations.nodes.map(({ id }) => id);
        return rows([
            { epoch: 7, base_lsn: 16021, replica_set, write_quorum: 2 },
            { epoch: 5, base_lsn: 11873, end_lsn: 16020, replica_set, write_quorum: 2 },
        ]);
    }
    if (/from sys_rules/.test(text)) return rows(operations.rules);
    if (/from sys_user_limits/.test(text)) return rows(scenario === "empty" ? [] : usage);
    return null;
}

const usage = [
    { scope: "acme", level: "scope", usage: 20, concurrency_limit: 20, rule_pattern: "acme", num_waiters: 57 },
    {
        scope: "acme",
        l1: "reports",
        level: "level1",
        usage: 2,
        concurrency_limit: 2,
        rule_pattern: "acme/reports",
        num_waiters: 4,
    },
    { scope: "globex", level: "scope", usage: 31, concurrency_limit: 200, rule_pattern: "*", num_waiters: 0 },
    { scope: "initech", level: "scope", usage: 6, concurrency_limit: 200, rule_pattern: "*", num_waiters: 0 },
    { scope: "trial", level: "scope", usage: 1, concurrency_limit: 1, rule_pattern: "trial", num_waiters: 2 },
];

/** Answers the routes for operators; null for all others. */
export function answerOperations(world, method, parts, search, body) {
    const { operations } = world;
    const path = parts.join("/");
    if (path === "api/v1/cluster/stats") return [200, clusterStats(world)];
    if (path === "api/v1/cluster/events") {
        const after = Number(search.get("after") ?? 0);
        return [200, { events: operations.events.slice(after), next: String(operations.events.length) }];
    }
    if (path.startsWith("api/v1/cluster/nodes/")) return changeNode(operations, parts[4], parts[5], search);
    if (path.startsWith("api/v1/cluster/partitions/"))
        return changeLeader(operations, method, Number(parts[4]), parts[5], body);
    if (path.startsWith("limits/")) return changeRules(operations, path, body);
    const list = { "kafka-clusters": "kafkaClusters", subscriptions: "subscriptions" }[parts[0]];
    return list ? changeKafka(operations, list, method, parts, body) : null;
}

function changeLeader(operations, method, partition, change, { to = null }) {
    operations.pins ??= new Map();
    if (method === "GET") return [200, { node: operations.pins.get(partition) ?? null }];
    if (change === "pin") operations.pins.set(partition, to);
    else operations.leaders[partition] = to;
    return [202, ""];
}

function changeNode({ nodes, leaders }, id, change, search) {
    const node = nodes.find((node) => node.id === id);
    const leads = leaders.filter((leader) => leader === id).length;
    const text =
        change === "drain"
            ? `${id} (${node.name}) will be drained. Its data moves to other nodes: ${leads} leaders, 24 replicas, 24 logs, a metadata vote.`
            : `${id} (${node.name}) will hold replicas and lead partitions again.`;
    if (search.get("dry_run") !== "true") node.state = change === "drain" ? "draining" : "active";
    return [200, { effects: [text] }];
}

function changeRules(operations, path, body) {
    const patterns = body.map(({ pattern }) => pattern);
    if (path === "limits/rules") {
        const invalid = patterns.find((pattern) => !/^[\w*.-]+(\/[\w*.-]+){0,2}$/.test(pattern));
        if (invalid !== undefined) return [422, { message: `invalid pattern '${invalid}'` }];
        const existing = operations.rules.map(({ pattern }) => pattern);
        if (
            body.some(
                ({ pattern, precondition }) => precondition?.type === "does_not_exist" && existing.includes(pattern),
            )
        )
            return [409, { message: `The rule '${patterns[0]}' exists` }];
    }
    operations.rules = operations.rules.filter(({ pattern }) => !patterns.includes(pattern));
    if (path === "limits/rules/bulk-delete") return [200, patterns];
    const changed = body.map(({ limits, ...rule }) => ({
        ...rule,
        ...limits,
        version: 4,
        last_modified: iso(Date.now()),
    }));
    operations.rules.push(...changed);
    return [200, body];
}

function changeKafka(operations, list, method, [route, name], body) {
    const items = operations[list];
    const keyOf = (item) => item.name ?? item.id;
    if (method === "GET") return [200, { [route === "subscriptions" ? route : "clusters"]: items }];
    if (method === "DELETE") {
        operations[list] = items.filter((item) => keyOf(item) !== name);
        return [202, ""];
    }
    if (
        list === "subscriptions" &&
        !operations.kafkaClusters.some(({ name }) => body.source.startsWith(`kafka://${name}/`))
    )
        return [400, { message: "The Kafka cluster of this subscription does not exist" }];
    const created = { id: `sub_1${Date.now()}`, options: {}, created_at: iso(Date.now()), ...body };
    if (list === "kafkaClusters") delete created.id;
    items.push(created);
    return [201, created];
}
