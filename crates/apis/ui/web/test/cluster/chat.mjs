// The agent recipes with their page, and the UI's view of their stream, while services and nodes are killed.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { fileURLToPath, pathToFileURL } from "node:url";
import { deadline, eventually } from "./cluster.mjs";
import { browser, checkInert, cluster, open, row, scenario, status } from "./site.mjs";

const root = fileURLToPath(new URL("../../../../../../", import.meta.url));
const commands = {
    typescript: [process.execPath, "--import", "tsx", "serve.ts"],
    python: [`${root}tests/conformance/services/python/.venv/bin/python`, "serve.py"],
};
const [first, second] = cluster.nodes;
const answer = "We have 7 cups in stock.";

for (const [index, [language, [program, ...words]]] of Object.entries(commands).entries()) {
    scenario(`the chat in ${language} survives a reload, and kills of its service and its node`, async (t) => {
        const port = cluster.freePort + index;
        const env = { ...process.env, PORT: port, WORD_MS: 700, ABIDE_INGRESS_URL: cluster.urlOf(second.ingress) };
        const start = () => spawn(program, words, { cwd: `${root}examples/recipes/${language}`, env, stdio: "ignore" });
        let service = start();
        t.after(() => service.kill("SIGKILL"));
        await eventually("the registration", () => cluster.admin("POST", "deployments", { uri: cluster.urlOf(port) }));
        await eventually("streams", () => cluster.admin("PATCH", "services/Agent", { streams: true }));

        const page = await (await browser.newContext()).newPage();
        page.setDefaultTimeout(deadline);
        // A second reader, which is never reloaded, notes each message.
        const witness = await page.context().newPage();
        const address = `${pathToFileURL(`${root}examples/recipes/chat.html`)}?key=${language}&ingress=${cluster.urlOf(first.ingress)}`;
        const stream = `${cluster.urlOf(first.ingress)}/api/v1/streams/Agent/${language}/chat`;
        await Promise.all([page.goto(address), witness.goto(address)]);
        await eventually("the stream", async () => (await fetch(stream)).ok);
        await witness.evaluate((url) => {
            globalThis.seen = [];
            globalThis.source = new EventSource(`${url}?offset=-1&live=sse`);
            source.addEventListener("data", ({ data }) => seen.push(...JSON.parse(data)));
        }, stream);

        await page.getByRole("button", { name: "Ask" }).click();
        await page.locator("li.draft", { hasText: "We have" }).waitFor();
        service.kill("SIGKILL");
        await once(service, "exit");
        await page.reload();
        await page.locator("li.draft", { hasText: "We have" }).waitFor();
        service = start();
        await page.locator("li.draft", { hasText: /^We$/ }).waitFor();
        await cluster.run("kill", first.name);
        await cluster.run("start");
        await page.locator("li.assistant").waitFor();
        const expected = ["What is the stock of cups?", "cups", "7 cups in stock", answer];
        assert.deepEqual(await page.locator("li").allTextContents(), expected);

        const view = await open(t, "streams/Agent", { node: second });
        await row(view, `Agent/${language}/chat`).click();
        await view.getByText(answer).waitFor();
        const last = { method: "POST", headers: { "content-type": "application/json", "stream-closed": "true" } };
        assert.ok((await fetch(stream, { ...last, body: '{"index": 9, "token": "<img src=x>"}' })).ok);
        await view.getByText("<img src=x>").waitFor();
        await status(view, "Closed").waitFor();
        await checkInert(view);

        await witness.waitForFunction(() => source.readyState === EventSource.CLOSED, null, { timeout: deadline });
        const stored = await (await fetch(stream)).json();
        assert.deepEqual(await witness.evaluate(() => seen), stored);
        assert.ok(stored.filter(({ index, begins }) => index === 3 && begins).length >= 2, "the step was retried");
    });
}

scenario("a writer's HTML runs no script", async () => {
    const url = `${cluster.urlOf(first.ingress)}/api/v1/streams/Agent/eve/page`;
    const body = "<p>stored</p><script>document.querySelector('p').textContent = 'ran'</script>";
    assert.ok((await fetch(url, { method: "PUT", headers: { "content-type": "text/html" }, body })).ok);
    const page = await (await browser.newContext()).newPage();
    await page.goto(url);
    assert.equal(await page.locator("p").textContent(), "stored");
});
