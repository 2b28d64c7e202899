// A cluster of `abide-server` processes on this machine. ABIDE_TEST_SERVER names the program if it is not the one that
// `cargo build` makes.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

/** Generous, because tests share few cores. */
export const deadline = 60_000;

/** Repeats `attempt` until it returns something. */
export async function eventually(what, attempt) {
    const end = Date.now() + deadline;
    for (let error; ; await sleep(50)) {
        try {
            const found = await attempt();
            if (found) return found;
        } catch (thrown) {
            error = thrown;
        }
        assert.ok(Date.now() < end, `${what}: not in time${error ? ` (${error.message})` : ""}`);
    }
}

const current =
    process.env.ABIDE_TEST_SERVER ??
    fileURLToPath(new URL("../../../../../../target/debug/abide-server", import.meta.url));

const listen = (port) =>
    new Promise((resolve) => {
        const server = createServer();
        server.once("error", () => resolve(null));
        server.listen(port, "127.0.0.1", () => resolve(server));
    });

/**
 * Claims a block of ports by listening on its first one, like `tests/cluster/src/ports.rs`. The kernel uses none of
 * them for outgoing connections, so that a port stays free while its node is down.
 */
async function claimPorts() {
    for (;;) {
        const first = 11_000 + 100 * Math.floor(Math.random() * 200);
        const claim = await listen(first);
        claim?.unref();
        if (claim) return first + 1;
    }
}

const protection = ({ name }) => `[tls]
mode = "required"
certificate-file = "certificates/${name}.pem"
key-file = "certificates/${name}.key"
authority-file = "certificates/ca.pem"
[access]
mode = "required"
`;

export class Cluster {
    /** Starts `count` nodes and waits until they serve. Secure ones need TLS and tokens. */
    static async start(count, { program = current, partitions = 6, name = "ui", isSecure = false } = {}) {
        const cluster = new Cluster();
        cluster.program = program;
        cluster.isSecure = isSecure;
        cluster.partitions = partitions;
        cluster.name = name;
        cluster.folder = mkdtempSync(join(tmpdir(), "abide-ui-"));
        cluster.freePort = await claimPorts();
        cluster.nodes = Array.from({ length: count }, (_, index) => ({
            name: `node${index + 1}`,
            ingress: cluster.freePort++,
            admin: cluster.freePort++,
            port: cluster.freePort++,
            process: null,
        }));
        process.once("exit", () => cluster.nodes.forEach((node) => node.process?.kill("SIGKILL")));
        if (isSecure) {
            cluster.run("access", "ca", "init", "--cluster-name", name, "--dir", "certificates");
            for (const node of cluster.nodes)
                cluster.run("access", "ca", "issue", node.name, "--host", "127.0.0.1", "--dir", "certificates");
        }
        for (const node of cluster.nodes) cluster.startNode(node);
        await Promise.all(cluster.nodes.map((node) => cluster.serves(node)));
        if (isSecure) cluster.token = cluster.createToken("tests", "admin");
        return cluster;
    }

    /** Runs `abidectl` and returns what it prints. */
    run(...options) {
        const program = process.env.ABIDE_TEST_CTL ?? join(dirname(this.program), "abidectl");
        return execFileSync(program, options, { cwd: this.folder, encoding: "utf8" });
    }

    createToken(name, grant) {
        const address = `http://127.0.0.1:${this.nodes[0].port}`;
        const connection = ["--certificates", "certificates", "--address", address];
        return this.run(...connection, "access", "token", "create", name, "--grant", grant).trim();
    }

    urlOf = (port) => `${this.isSecure ? "https" : "http"}://127.0.0.1:${port}`;

    /** Like `fetch`, which cannot trust the authority of a secure cluster. */
    async fetch(url, { method = "GET", headers = {}, body, timeout = deadline } = {}) {
        const authorization = this.token && { authorization: `Bearer ${this.token}` };
        const ca = this.isSecure ? readFileSync(join(this.folder, "certificates/ca.pem")) : undefined;
        const request = (this.isSecure ? https : http).request(url, {
            method,
            ca,
            headers: { ...headers, ...authorization },
            // Nodes are killed, and their connections cannot be used again.
            agent: false,
            signal: AbortSignal.timeout(timeout),
        });
        request.end(body);
        const [answer] = await once(request, "response");
        return { ok: answer.statusCode < 300, status: answer.statusCode, text: await text(answer) };
    }

    /** Starts a node on its existing data. Does not wait until it serves. */
    startNode(node) {
        const [first] = this.nodes;
        const config = join(this.folder, `${node.name}.toml`);
        const addresses = this.nodes.map(({ port }) => `"http://127.0.0.1:${port}"`);
        mkdirSync(join(this.folder, "data"), { recursive: true });
        writeFileSync(
            config,
            `node-name = "${node.name}"
cluster-name = "${this.name}"
base-dir = "${this.folder}/data"
auto-provision = ${node === first}
default-replication = ${this.nodes.length > 2 ? 2 : 1}
default-num-partitions = ${this.partitions}
bind-ip = "127.0.0.1"
bind-port = ${node.port}
advertised-address = "http://127.0.0.1:${node.port}"
[ingress]
bind-ip = "127.0.0.1"
bind-port = ${node.ingress}
[admin]
bind-ip = "127.0.0.1"
bind-port = ${node.admin}
[admin.query-engine]
timeout = "5s"
concurrent-queries-limit = 16
[metadata-client]
addresses = [${addresses}]
${this.isSecure ? protection(node) : ""}`,
        );
        const log = openSync(join(this.folder, `${node.name}.log`), "a");
        // Not detached: whoever ends the group of this process ends the nodes, too.
        node.process = spawn(this.program, ["--config-file", config], {
            cwd: this.folder,
            env: { ...process.env, DO_NOT_TRACK: "1" },
            stdio: ["ignore", log, log],
        });
    }

    serves(node) {
        return eventually(`${node.name} serves`, async () => {
            assert.equal(node.process.exitCode, null, `${node.name} exited`);
            const answer = await this.fetch(`${this.urlOf(node.ingress)}/restate/health`, { timeout: 2000 });
            return answer.ok;
        });
    }

    /** `kill -9`. Resolves when the process is gone. */
    async kill(node) {
        const { process } = node;
        const exited = new Promise((resolve) => process.once("exit", resolve));
        process.kill("SIGKILL");
        await exited;
    }

    pause = (node) => node.process.kill("SIGSTOP");
    resume = (node) => node.process.kill("SIGCONT");

    /** A request to the admin API of a node. Returns the JSON of a successful answer. */
    async admin(method, path, body, node = this.nodes[0]) {
        const { ok, status, text } = await this.fetch(`${this.urlOf(node.admin)}/${path}`, {
            method,
            headers: { "content-type": "application/json", accept: "application/json" },
            body: body === undefined ? undefined : JSON.stringify(body),
        });
        assert.ok(ok, `${method} ${path}: ${status} ${text}`);
        return text ? JSON.parse(text) : null;
    }

    async query(query) {
        return (await this.admin("POST", "query", { query })).rows;
    }

    /** Starts a handler without waiting for its result, now or after a delay. Returns the id of the invocation. */
    async send(target, input, { headers = {}, delay } = {}) {
        const search = delay ? `?delay=${delay}` : "";
        const url = `${this.urlOf(this.nodes[0].ingress)}/${target}/send${search}`;
        const { ok, status, text } = await this.fetch(url, {
            method: "POST",
            headers: { "content-type": "application/json", ...headers },
            body: JSON.stringify(input),
        });
        assert.ok(ok, `${target}: ${status} ${text}`);
        return JSON.parse(text).invocationId;
    }

    /** Waits until an invocation has a status. */
    reaches(id, status) {
        return eventually(`${id} is ${status}`, async () => {
            const [row] = await this.query(`select status from sys_invocation where id = '${id}'`);
            return row?.status === status;
        });
    }

    /** The node that leads the partition of an invocation. */
    async leaderOf(id) {
        const [{ partition_id: partition }] = await this.query(
            `select p.partition_id from partitions p join sys_invocation_status i
             on i.partition_key >= p.start_key and i.partition_key <= p.end_key where i.id = '${id}'`,
        );
        const { partitions } = await this.admin("GET", "api/v1/cluster/stats");
        const leader = partitions.find((row) => row.partition === partition).leader_name;
        return this.nodes.find(({ name }) => name === leader);
    }

    /** Stops the nodes and removes their data. Prints the end of their logs if a test failed. */
    async stop({ failed }) {
        for (const { name, process } of this.nodes) {
            const log = readFileSync(join(this.folder, `${name}.log`), "utf8");
            if (failed) console.error(`--- last lines of ${name}\n${log.split("\n").slice(-40).join("\n")}`);
            assert.doesNotMatch(log, /panicked at/, `${name} panicked`);
            if (process.exitCode === null && process.signalCode === null) {
                const exited = new Promise((resolve) => process.once("exit", resolve));
                process.kill("SIGKILL");
                await exited;
            }
        }
        rmSync(this.folder, { recursive: true, force: true });
    }
}
