// A cluster that `cluster.sh` runs in a temporary folder, and requests to it. ABIDE_TEST_SERVER names the server if it is
// not the one that `cargo build` makes. `abidectl` has to be beside it.
import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, symlinkSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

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

const root = fileURLToPath(new URL("../../../../../../", import.meta.url));
export const built = dirname(process.env.ABIDE_TEST_SERVER ?? `${root}target/debug/abide-server`);

const listen = (port) =>
    new Promise((resolve) => {
        const server = createServer();
        server.once("error", () => resolve(null));
        server.listen(port, "127.0.0.1", () => resolve(server));
    });

/**
 * Claims a block of ports by listening on its first one, like `tests/cluster/src/ports.rs`. The kernel uses none of
 * them for outgoing connections, so that a port stays free while its node is down. A block in which another program
 * listens is passed over.
 */
async function claimPorts() {
    const size = 100;
    const close = (server) => new Promise((resolve) => server.close(resolve));
    for (;;) {
        const first = 11_000 + size * Math.floor(Math.random() * 200);
        const claim = await listen(first);
        if (!claim) continue;
        const others = await Promise.all(Array.from({ length: size - 1 }, (_, index) => listen(first + 1 + index)));
        await Promise.all(others.filter(Boolean).map(close));
        if (others.every(Boolean)) {
            claim.unref();
            return first + 1;
        }
        await close(claim);
    }
}

export class Cluster {
    /** Starts `count` nodes and waits until they serve. Secure ones need TLS and tokens. */
    static async start(count, { programs = built, partitions = 6, isSecure = false, env = {} } = {}) {
        const cluster = Object.assign(new Cluster(), { programs, isSecure });
        const first = await claimPorts();
        cluster.nodes = Array.from({ length: count }, (_, index) => ({
            name: `node${index + 1}`,
            ingress: first + index,
            admin: first + count + index,
            port: first + 2 * count + index,
        }));
        cluster.freePort = first + 3 * count;
        const [{ ingress, admin, port }] = cluster.nodes;
        // The script keeps its state beside itself.
        cluster.folder = mkdtempSync(join(tmpdir(), "abide-ui-"));
        symlinkSync(`${root}cluster.sh`, `${cluster.folder}/cluster.sh`);
        cluster.options = {
            cwd: cluster.folder,
            env: {
                ...process.env,
                ABIDE_BIN: programs,
                ABIDE_ADMIN_BASE_PORT: admin,
                ABIDE_DEFAULT_NUM_PARTITIONS: partitions,
                ABIDE_ADMIN__QUERY_ENGINE__TIMEOUT: "5s",
                ABIDE_ADMIN__QUERY_ENGINE__CONCURRENT_QUERIES_LIMIT: 16,
                ...env,
            },
        };
        // The nodes outlive this process. Its end of the pipe closes however it ends, and they are removed then.
        const clean = `read -r _; ./cluster.sh clean --yes; rm -r "$PWD"`;
        const stdio = ["pipe", "ignore", "ignore"];
        cluster.cleaner = spawn("sh", ["-c", clean], { ...cluster.options, stdio, detached: true });
        cluster.cleaner.unref();
        await cluster.run("start", ...(isSecure ? ["--secure"] : []), count, ingress, port);
        if (isSecure) cluster.token = cluster.read("admin-token").trim();
        return cluster;
    }

    /** Runs a command of `cluster.sh`, such as `kill node2`. `start` brings back the nodes that were killed. */
    run = (...words) => promisify(execFile)("./cluster.sh", words, this.options);

    /** Runs `abide` against the first node, and returns its output. */
    async abide(...words) {
        const [{ admin, ingress }] = this.nodes;
        const env = { ...process.env, ABIDE_ADMIN_URL: this.urlOf(admin), ABIDE_INGRESS_URL: this.urlOf(ingress) };
        return (await promisify(execFile)(`${this.programs}/abide`, words, { cwd: this.folder, env })).stdout;
    }

    read = (file) => readFileSync(`${this.folder}/.cluster/${file}`, "utf8");

    createToken = (name, grant) => this.changeTokens("create", name, "--grant", grant);
    revokeToken = (name) => this.changeTokens("revoke", name, "--yes");

    async changeTokens(...change) {
        const connection = [
            "--certificates",
            ".cluster/certificates",
            "--address",
            `http://127.0.0.1:${this.nodes[0].port}`,
        ];
        const words = [...connection, "access", "token", ...change];
        return (await promisify(execFile)(`${this.programs}/abidectl`, words, { cwd: this.folder })).stdout.trim();
    }

    urlOf = (port) => `${this.isSecure ? "https" : "http"}://127.0.0.1:${port}`;

    /** Like `fetch`, which cannot trust the authority of a secure cluster. */
    async fetch(url, { method = "GET", headers = {}, body } = {}) {
        const authorization = this.token && { authorization: `Bearer ${this.token}` };
        const ca = this.isSecure ? this.read("certificates/ca.pem") : undefined;
        const request = (this.isSecure ? https : http).request(url, {
            method,
            ca,
            headers: { ...headers, ...authorization },
            // Nodes are killed, and their connections cannot be used again.
            agent: false,
            signal: AbortSignal.timeout(deadline),
        });
        request.end(body);
        const [answer] = await once(request, "response");
        return { ok: answer.statusCode < 300, status: answer.statusCode, text: await text(answer) };
    }

    /** A request to the admin API of a node. Returns the JSON of a successful answer. */
    async admin(method, path, body) {
        const { ok, status, text } = await this.fetch(`${this.urlOf(this.nodes[0].admin)}/${path}`, {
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
    async send(target, input, { headers = {}, delay, scope } = {}) {
        const search = delay ? `?delay=${delay}` : "";
        const path = scope ? `restate/scope/${scope}/send/${target}` : `${target}/send`;
        const url = `${this.urlOf(this.nodes[0].ingress)}/${path}${search}`;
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

    /** Registers an instance, and repeats that as its heartbeat until the returned function is called. */
    async keepRegistered(instance) {
        const register = () =>
            this.fetch(`${this.urlOf(this.nodes.at(-1).ingress)}/api/v1/registry/instances`, {
                method: "POST",
                headers: { "content-type": "application/json" },
                body: JSON.stringify({ ip: "127.0.0.1", ...instance }),
            });
        await eventually("the registry accepts the instance", async () => (await register()).ok);
        const timer = setInterval(() => register().catch(() => {}), 5000).unref();
        return () => clearInterval(timer);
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
    async stop({ failed = false } = {}) {
        const logs = this.nodes.map(({ name }) => [name, this.read(`logs/${name}.log`)]);
        this.cleaner.ref();
        this.cleaner.stdin.end();
        await once(this.cleaner, "exit");
        for (const [name, log] of logs) {
            if (failed) console.error(`--- last lines of ${name}\n${log.split("\n").slice(-40).join("\n")}`);
            assert.doesNotMatch(log, /panicked at/, `${name} panicked`);
        }
    }
}
