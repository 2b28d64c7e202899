// The agent recipes with their pages behind nginx, and the UI's view of streams, while services and nodes are killed.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createReadStream } from "node:fs";
import http from "node:http";
import { fileURLToPath } from "node:url";
import { deadline, eventually } from "./cluster.mjs";
import { startNginx } from "./nginx.mjs";
import { browser, button, checkInert, cluster, open, row, scenario, status } from "./site.mjs";

const root = fileURLToPath(new URL("../../../../../../", import.meta.url));
const [first, second] = cluster.nodes;
let nextPort = cluster.freePort;
const nginx = await startNginx(cluster, nextPort++);
const json = { "content-type": "application/json" };
const answer = "We have 7 cups in stock.";
const countTo = (length) => Array.from({ length }, (_, index) => index + 1).join(" ");
/** The answer takes longer than any scenario. */
const endless = "Count to 9999";

/** Runs a file of the recipes until the scenario ends. */
function run(t, file, variables) {
    const [language, program, ...words] = file.endsWith(".py")
        ? ["python", `${root}tests/conformance/services/python/.venv/bin/python`, file]
        : ["typescript", process.execPath, "--import", "tsx", file];
    const env = { ...process.env, WORD_MS: 200, ABIDE_INGRESS_URL: nginx, ...variables };
    let child;
    const running = {
        output: "",
        start() {
            child = spawn(program, words, { cwd: `${root}examples/recipes/${language}`, env });
            for (const pipe of [child.stdout, child.stderr]) pipe.on("data", (text) => (running.output += text));
        },
        kill: async () => child.kill("SIGKILL") && once(child, "exit"),
        /** Freezes the program, so that its answer cannot end before `action` has. */
        async hold(action) {
            child.kill("SIGSTOP");
            await action();
            child.kill("SIGCONT");
        },
    };
    running.start();
    t.after(running.kill);
    return running;
}

const configure = (settings) => eventually("the settings", () => cluster.admin("PATCH", "services/Agent", settings));

async function serveChatPage(t, port) {
    const server = http.createServer((_, response) => {
        response.writeHead(200, { "content-type": "text/html" });
        createReadStream(`${root}examples/recipes/chat.html`).pipe(response);
    });
    await once(server.listen(port, "127.0.0.1"), "listening");
    t.after(() => server.close().closeAllConnections());
}

/** Starts the recipe in a language. `visit` opens the page of a chat. */
async function startChat(t, language, variables) {
    const [port, webPort, isPython] = [nextPort++, nextPort++, language === "python"];
    const service = run(t, isPython ? "serve.py" : "serve.ts", { PORT: port, ...variables });
    const web = isPython ? null : run(t, "web.ts", { CHAT_PORT: webPort });
    if (isPython) await serveChatPage(t, webPort);
    // The languages have different handlers.
    const deployment = { uri: cluster.urlOf(port), force: true };
    await eventually("the registration", () => cluster.admin("POST", "deployments", deployment));
    await configure({ streams: true, stream_retention: "1d", stream_size_limit: "64 MiB" });
    if (web) await eventually("the web server", () => fetch(cluster.urlOf(webPort)));
    const visit = async (key, tenant = "acme") => {
        const page = await (await browser.newContext()).newPage();
        page.setDefaultTimeout(deadline);
        const path = web ? `${tenant}/${key}` : `chat.html?key=${key}&ingress=${nginx}`;
        await page.goto(`${cluster.urlOf(webPort)}/${path}`);
        return page;
    };
    return { service, web, visit };
}

async function ask(page, question) {
    await page.getByLabel("Question").fill(question);
    await button(page, "Ask").click();
}

const messages = (page) => page.locator("form p, li");
const lastShows = (page, hasText) => messages(page).last().filter({ hasText }).waitFor();

/** Waits for the end of the answer, and returns all messages. */
async function finished(page, text) {
    await lastShows(page, text);
    await page.locator("li.draft, button[type=button]:enabled").waitFor({ state: "detached" });
    return messages(page).allTextContents();
}

async function invocationOf(key) {
    const query = `select id from sys_invocation
        where target_service_key = '${key}' and target_handler_name = 'ask' and status <> 'completed'`;
    return (await eventually("the invocation", async () => (await cluster.query(query))[0])).id;
}

/** The URL of the newest stream of a chat. */
async function streamOf(key) {
    const query = `select scope, path from sys_stream where service_key = '${key}' order by modified_at desc`;
    const { scope, path } = await eventually("the stream", async () => (await cluster.query(query))[0]);
    return `${nginx}/api/v1${scope ? `/scope/${scope}` : ""}/streams/${path}`;
}

/** Passes requests to nginx, and notes their producers. It replaces each third response by a 502. */
async function startFaultyProxy(t) {
    const port = nextPort++;
    const proxy = { url: cluster.urlOf(port), requests: 0, producers: new Set() };
    const server = http.createServer((request, response) => {
        const { url, method, headers } = request;
        if (headers["producer-id"]) proxy.producers.add(headers["producer-id"]);
        const passed = http.request(nginx + url, { method, headers }, (reply) => {
            const isLost = ++proxy.requests % 3 === 0;
            reply.pipe(isLost ? response.writeHead(502) : response.writeHead(reply.statusCode, reply.headers));
        });
        request.pipe(passed.on("error", () => response.destroy()));
    });
    await once(server.listen(port, "127.0.0.1"), "listening");
    t.after(() => server.close().closeAllConnections());
    return proxy;
}

scenario("useChat shows each answer exactly through reloads and kills", async (t) => {
    const { service, web, visit } = await startChat(t, "typescript", { WORD_MS: 500 });
    const page = await visit("ada");
    await ask(page, "What is the stock of cups?");
    await lastShows(page, "We have");
    await service.kill();
    service.start();
    const expected = ["What is the stock of cups?", `[tool-stock] ${answer}`];
    assert.deepEqual(await finished(page, answer), expected);
    assert.equal(service.output.match(/look up cups/g).length, 1);

    await ask(page, endless);
    await lastShows(page, "1 2 3");
    // A second reader, which is never reloaded, notes each text that it shows.
    const witness = await visit("ada");
    await lastShows(witness, "1 2 3");
    await witness.evaluate(() => {
        globalThis.seen = [];
        const note = () => seen.push(document.querySelector("p:last-of-type").textContent);
        new MutationObserver(note).observe(document.body, { subtree: true, childList: true, characterData: true });
    });
    const continues = async () => {
        await page.reload({ waitUntil: "commit" });
        await lastShows(page, /^1 2/);
        const count = await witness.evaluate(() => seen.length);
        await witness.waitForFunction((count) => seen.length > count + 2, count);
    };
    for (const program of [service, web]) {
        await program.kill();
        program.start();
        await eventually("the web server", () => fetch(page.url()));
        await continues();
    }
    for (const node of cluster.nodes) {
        await cluster.run("kill", node.name);
        await continues();
        await cluster.run("start");
    }
    const seen = await witness.evaluate(() => seen);
    assert.deepEqual(
        seen.filter((text) => !countTo(9999).startsWith(text)),
        [],
    );
    assert.ok(
        seen.some((text, index) => text.length < seen[index - 1]?.length),
        "the step was retried",
    );
    await button(page, "Stop").click();
    expected.push(endless, (await finished(witness, "(stopped)")).at(-1));
    assert.deepEqual(await finished(page, "(stopped)"), expected);

    await ask(page, "Count to 12");
    await lastShows(page, /^1 2[ \d]*$/);
    await service.hold(async () => cluster.run("kill", (await cluster.leaderOf(await invocationOf("ada"))).name));
    expected.push("Count to 12", countTo(12));
    assert.deepEqual(await finished(page, countTo(12)), expected);
    await cluster.run("start");

    // The service has not seen this question when the page is loaded again.
    await service.kill();
    await ask(page, "Count to 3");
    await invocationOf("ada");
    await page.reload({ waitUntil: "commit" });
    service.start();
    assert.deepEqual(await finished(page, /^1 2 3$/), [...expected, "Count to 3", "1 2 3"]);
});

scenario("the stop button ends a question that waits, and keeps the text of a paused answer", async (t) => {
    const { service, visit } = await startChat(t, "typescript");
    const limit = (concurrency) =>
        cluster.admin("PUT", "limits/rules", [{ pattern: "*/answers", limits: { concurrency } }]);
    await limit(1);
    t.after(() => limit(null));
    const [running, waiting] = [await visit("running"), await visit("waiting")];
    await ask(running, endless);
    await lastShows(running, "1 2 3");
    await ask(waiting, "What is the stock of cups?");
    await button(waiting, "Stop").click();
    await finished(waiting, "(stopped)");

    const id = await invocationOf("running");
    await cluster.admin("PATCH", `invocations/${id}/pause`);
    await cluster.reaches(id, "paused");
    await button(running, "Stop").click();
    assert.match((await finished(running, "(stopped)")).at(-1), /^1 2 3[ \d]* \(stopped\)$/);
    await ask(waiting, "Count to 3");
    await finished(waiting, /^1 2 3$/);
    assert.doesNotMatch(service.output, /look up/);
});

scenario("the stop button stops the model of one tenant, and the chat continues after each kind of cut", async (t) => {
    const { service, visit } = await startChat(t, "typescript");
    const [acme, globex] = [await visit("bob", "acme"), await visit("bob", "globex")];
    await ask(acme, endless);
    await ask(globex, "Count to 9998");
    await Promise.all([acme, globex].map((page) => lastShows(page, "1 2 3")));
    await button(acme, "Stop").dblclick();
    const stopped = await finished(acme, "(stopped)");
    assert.match(stopped.join("|"), /^Count to 9999\|1 2 3[ \d]* \(stopped\)$/);
    await eventually("the model stops", () => service.output.includes("the model was stopped"));
    await acme.reload();
    assert.deepEqual(await finished(acme, "(stopped)"), stopped);

    await cluster.admin("PATCH", `invocations/${await invocationOf("bob")}/kill`);
    assert.deepEqual(await finished(globex, "(failed)"), ["Count to 9998", " (failed)"]);
    await globex.reload();
    await finished(globex, "(failed)");
    await ask(globex, "Fail");
    await messages(globex).nth(3).getByText("(failed)").waitFor();
    for (const page of [acme, globex]) {
        await ask(page, "Hello");
        await finished(page, "I have read 3 of our messages.");
    }

    // The button is pressed before the answer has begun.
    await service.kill();
    await ask(acme, endless);
    await button(acme, "Stop").click();
    service.start();
    await finished(acme, "(stopped)");

    await configure({ streams: false });
    await ask(acme, "Hello");
    await acme.getByText("abide streams enable Agent").waitFor();
});

scenario("a cancellation stops the model in python, and the page shows the cut", async (t) => {
    const { service, visit } = await startChat(t, "python");
    const page = await visit("cy");
    await ask(page, endless);
    await lastShows(page, "1 2 3");
    await cluster.admin("PATCH", `invocations/${await invocationOf("cy")}/cancel`);
    const stopped = await finished(page, /^1 2 3[ \d]* \(stopped\)$/);
    await eventually("the model stops", () => service.output.includes("the model was stopped"));
    await ask(page, "Count to 2");
    assert.deepEqual(await finished(page, /^1 2$/), [...stopped, "Count to 2", "1 2"]);
});

for (const language of ["typescript", "python"]) {
    scenario(`an answer in ${language} completes despite 502s and a deleted, expired or full stream`, async (t) => {
        const proxy = await startFaultyProxy(t);
        const { service, visit } = await startChat(t, language, { ABIDE_INGRESS_URL: proxy.url });
        const key = `faults-${language}`;
        const page = await visit(key);
        const begin = async (page, length) => {
            await ask(page, `Count to ${length}`);
            await page.getByText(`Count to ${length}`).waitFor();
            await lastShows(page, /^1 2/);
        };
        const completes = async (page, length) =>
            assert.equal((await finished(page, countTo(length))).at(-1), countTo(length));

        await begin(page, 20);
        await service.hold(async () => assert.ok((await fetch(await streamOf(key), { method: "DELETE" })).ok));
        await completes(page, 20);
        const events = await (await fetch(await streamOf(key))).json();
        const draft = events.slice(events.findLastIndex(({ type, begins }) => begins || type === "reset-step"));
        assert.equal(draft.map(({ token, delta }) => token ?? delta ?? "").join(""), countTo(20));
        assert.ok(proxy.requests >= 3);
        assert.doesNotMatch(service.output, /cannot append|Error/);

        await configure({ stream_size_limit: "300 B" });
        await ask(page, "Count to 21");
        await completes(page, 21);
        assert.match(service.output, /cannot append.* 413/);

        // A reader would keep the stream alive. A stream that was used later shows when the retention has passed.
        await configure({ stream_size_limit: "64 MiB", stream_retention: "2s" });
        await begin(page, 22);
        await service.kill();
        await page.close();
        const later = `${nginx}/api/v1/streams/Agent/later/${language}`;
        assert.ok((await fetch(later, { method: "PUT" })).ok);
        // In TypeScript, the stream has an owner and remains.
        for (const url of language === "python" ? [later, `${nginx}/api/v1/streams/Agent/${key}/chat`] : [later]) {
            await eventually("the expiry", async () => (await fetch(url, { method: "HEAD" })).status === 404);
        }
        await configure({ stream_retention: "1d" });
        const id = await invocationOf(key);
        service.start();
        assert.equal(await (await fetch(`${nginx}/restate/attach/${id}`)).json(), countTo(22));
        await completes(await visit(key), 22);

        // A stream accepts 10,000 producers, so a question must not add one.
        assert.equal(proxy.producers.size, 1);
    });
}

scenario("the chat in python survives a reload, and kills of its service and its node", async (t) => {
    const { service, visit } = await startChat(t, "python", { WORD_MS: 700 });
    // A second reader, which is never reloaded, notes each message.
    const [page, witness] = [await visit("张"), await visit("张")];
    const stream = `${cluster.urlOf(first.ingress)}/api/v1/streams/Agent/张/chat`;
    await eventually("the stream", async () => (await fetch(stream)).ok);
    await witness.evaluate((url) => {
        globalThis.seen = [];
        globalThis.source = new EventSource(`${url}?offset=-1&live=sse`);
        source.addEventListener("data", ({ data }) => seen.push(...JSON.parse(data)));
    }, stream);

    await button(page, "Ask").click();
    await page.locator("li.draft", { hasText: "We have" }).waitFor();
    await service.kill();
    await page.reload();
    await page.locator("li.draft", { hasText: "We have" }).waitFor();
    service.start();
    await page.locator("li.draft", { hasText: /^We$/ }).waitFor();
    await cluster.run("kill", first.name);
    await cluster.run("start");
    assert.deepEqual(await finished(page, answer), ["What is the stock of cups?", "cups", "7 cups in stock", answer]);

    const view = await open(t, "streams/Agent", { node: second });
    await row(view, "Agent/张/chat").click();
    await view.getByRole("heading", { name: "Agent/张/chat" }).waitFor();
    await view.getByText(answer).waitFor();
    const last = { method: "POST", headers: { ...json, "stream-closed": "true" } };
    assert.ok((await fetch(stream, { ...last, body: '{"index": 9, "token": "<img src=x>"}' })).ok);
    await view.getByText("<img src=x>").waitFor();
    await status(view, "Closed").waitFor();
    await checkInert(view);

    await witness.waitForFunction(() => source.readyState === EventSource.CLOSED, null, { timeout: deadline });
    const stored = await (await fetch(stream)).json();
    assert.deepEqual(await witness.evaluate(() => seen), stored);
    assert.ok(stored.filter(({ index, begins }) => index === 3 && begins).length >= 2, "the step was retried");
});

scenario("a writer's HTML runs no script", async () => {
    const url = `${cluster.urlOf(first.ingress)}/api/v1/streams/Agent/eve/page`;
    const body = "<p>stored</p><script>document.querySelector('p').textContent = 'ran'</script>";
    assert.ok((await fetch(url, { method: "PUT", headers: { "content-type": "text/html" }, body })).ok);
    const page = await (await browser.newContext()).newPage();
    await page.goto(url);
    assert.equal(await page.locator("p").textContent(), "stored");
});
