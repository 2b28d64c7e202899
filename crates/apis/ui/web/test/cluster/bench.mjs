// Measures what the UI costs; `benches/ui` runs it.
//
// People who watch are imitated: the requests of a real page are recorded, then sent again and again without a browser, whose
// own processor time would count otherwise.
import { spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import { content, launch } from "../visit.mjs";
import { Cluster, eventually } from "./cluster.mjs";
import { ingest } from "./ingest.mjs";

const { values } = parseArgs({
    options: {
        invocations: { type: "string", default: "1000000" },
        people: { type: "string", default: "10" },
        rounds: { type: "string", default: "5" },
        duration: { type: "string", default: "10" },
    },
});
const [invocations, people, rounds, duration] = ["invocations", "people", "rounds", "duration"].map((name) =>
    Number(values[name]),
);
const programs = process.env.ABIDE_BENCH_TARGET;
const day = 86_400_000;
/** Contains every timer of a page at least once. */
const recorded = 15_000;
/** The server lists the latest 1000 of each service in each of the 24 partitions. */
const listed = 12_000;
/** What people look at, the most popular page more than once. */
const views = ["overview", "invocations", "overview", "invocations?status=scheduled", "cluster"];

/** The pages whose opening is measured. */
const opened = [
    // The first one also pays for the start of the browser and for the end of the filling, so it comes again.
    "overview",
    "overview",
    "services",
    "invocations",
    "invocations?status=scheduled",
    "invocations?service=Bench&handler=echo",
    "invocations?nested=hide",
    "invocations?sort=slowest",
    "invocations?sort=waiting",
    "workflows/BenchWorkflow",
    "objects/BenchCounter",
];

const median = (numbers) => numbers.toSorted((a, b) => a - b)[Math.floor(numbers.length / 2)];
const note = (what, value) => console.log(`${what}: ${value}`);

async function serveHandlers(cluster) {
    const port = cluster.freePort++;
    const endpoint = spawn(`${programs}/abide-bench-endpoint`, ["--listen", `127.0.0.1:${port}`], { stdio: "ignore" });
    process.once("exit", () => endpoint.kill("SIGKILL"));
    await eventually("the handlers are registered", () =>
        cluster.admin("POST", "deployments", { uri: `http://127.0.0.1:${port}` }),
    );
}

/** Stores invocations that start tomorrow, through all nodes at the same time. Each type of service gets a third. */
async function fill(cluster) {
    const start = performance.now();
    const third = (invocations - listed) / 3;
    const echo = { service: "Bench", handler: "echo" };
    const parts = [
        [third, { service: "BenchWorkflow", handler: "run", keyOf: () => randomUUID() }],
        [third, { service: "BenchCounter", handler: "add", keyOf: (number) => `key-${number % 50_000}` }],
        [third, echo],
        // Partitions accept a stream at different rates, so the listed ones have to come after all others.
        [listed, echo],
    ];
    for (const [part, target] of parts) {
        const calls = { ...target, delay: day, count: Math.ceil(part / cluster.nodes.length) };
        await Promise.all(cluster.nodes.map(({ ingress }) => ingest(`http://127.0.0.1:${ingress}`, calls)));
    }
    note("invocations stored", `${invocations} in ${((performance.now() - start) / 1000).toFixed(0)} s`);
}

/** Opens a page several times. Prints how long it takes until its rows are visible, and until they cover all invocations. */
async function measurePage(browser, origin, view) {
    const times = [];
    const wholeTimes = [];
    for (let time = 0; time < 7; time++) {
        const page = await browser.newPage();
        const start = performance.now();
        await page.goto(`${origin}/ui/${view}`);
        await page.locator(".tbody .tr:not(.placeholder)").first().waitFor();
        times.push(performance.now() - start);
        await page.getByText("This view covers only").waitFor({ state: "detached", timeout: 60_000 });
        wholeTimes.push(performance.now() - start);
        await page.close();
    }
    const [first, whole] = [times, wholeTimes].map((all) => median(all).toFixed(0));
    note(`${view} opens after`, `${first} ms, and is whole after ${whole} ms (medians of ${times.length})`);
}

/** Scrolls through 50 pages of the list and types. Prints the longest time in which the page did not react. */
async function measureFluency(browser, origin) {
    const page = await browser.newPage();
    await page.goto(`${origin}/ui/invocations?status=scheduled`);
    await content(page).waitFor();
    // Not a locator: its search through the document would be part of the result.
    const list = await page.$(".table");
    await page.evaluate(() => {
        globalThis.longest = 0;
        const keep = (list) => list.getEntries().forEach(({ duration }) => (longest = Math.max(longest, duration)));
        new PerformanceObserver(keep).observe({ type: "longtask" });
    });
    await eventually("50 pages", async () => {
        await page.keyboard.press("End");
        return (await list.evaluate((table) => Number(table.getAttribute("aria-rowcount")))) > 5000;
    });
    await page.keyboard.press("/");
    await page.keyboard.type("Bench/echo", { delay: 50 });
    note("longest task while scrolling and typing", `${(await page.evaluate(() => longest)).toFixed(0)} ms`);
    await page.close();
}

/** Returns the requests that an open page sends, with their times, and the event streams that it has opened before. */
async function record(browser, origin, view) {
    const page = await browser.newPage();
    const requests = [];
    let start = Infinity;
    page.on("request", (request) => {
        const { pathname, search } = new URL(request.url());
        const headers = { "content-type": "application/json", accept: "application/json" };
        const options = { method: request.method(), headers, body: request.postData() ?? undefined };
        const isStream = pathname.endsWith("/watch");
        const at = performance.now() - start;
        if (at >= 0 || isStream) requests.push({ at, isStream, path: pathname + search, options });
    });
    await page.goto(`${origin}/ui/${view}`);
    await content(page).waitFor();
    start = performance.now();
    await sleep(recorded);
    await page.close();
    return requests;
}

/** Sends the requests of a page until `signal` ends it. */
async function watch(origin, requests, signal) {
    const send = async ({ at, isStream, path, options }) => {
        if (!isStream) await sleep(at, undefined, { signal });
        const response = await fetch(origin + path, { ...options, signal });
        await response.arrayBuffer();
    };
    const streams = requests.filter(({ isStream }) => isStream).map(send);
    const others = requests.filter(({ isStream }) => !isStream);
    while (!signal.aborted) await Promise.allSettled([...others.map(send), sleep(recorded, undefined, { signal })]);
    await Promise.allSettled(streams);
}

/** Completed invocations of three steps per second. */
async function measureThroughput(cluster) {
    const urls = cluster.nodes.flatMap(({ ingress }) => ["--url", `http://127.0.0.1:${ingress}`]);
    const options = ["--workload", "steps", "--in-flight", "128", "--duration", String(duration), ...urls];
    const load = spawn(`${programs}/abide-load`, options, { stdio: ["ignore", "pipe", "inherit"] });
    const [output] = await Promise.all([load.stdout.setEncoding("utf8").toArray(), once(load, "exit")]);
    return JSON.parse(output.join("")).rate;
}

async function compareThroughput(cluster, pages) {
    const ratios = [];
    for (let round = 0; round < rounds; round++) {
        const rates = {};
        // Alternating, because a cluster becomes slower or faster over time.
        for (const isWatched of round % 2 === 0 ? [false, true] : [true, false]) {
            const end = new AbortController();
            const origin = (index) => `http://127.0.0.1:${cluster.nodes[index % 3].admin}`;
            const watching = Array.from({ length: isWatched ? people : 0 }, (_, index) =>
                watch(origin(index), pages[index % pages.length], end.signal),
            );
            rates[isWatched] = await measureThroughput(cluster);
            end.abort();
            await Promise.all(watching);
        }
        ratios.push(rates.true / rates.false);
        note(`round ${round + 1}`, `${rates.false.toFixed(0)} per second, ${rates.true.toFixed(0)} while watched`);
    }
    note(`throughput while ${people} people watch`, `${(median(ratios) * 100).toFixed(1)} % (median)`);
}

const cluster = await Cluster.start(3, { programs, partitions: 24 });
const browser = await launch();
try {
    const origin = `http://127.0.0.1:${cluster.nodes[0].admin}`;
    await serveHandlers(cluster);
    await fill(cluster);
    for (const view of opened) await measurePage(browser, origin, view);
    await measureFluency(browser, origin);
    const [{ id }] = await cluster.query("select id from sys_invocation limit 1");
    const pages = await Promise.all([...views, `invocations/${id}`].map((view) => record(browser, origin, view)));
    await browser.close();
    await compareThroughput(cluster, pages);
} catch (error) {
    console.error(error);
    process.exitCode = 1;
}
await cluster.stop({ failed: process.exitCode === 1 });
process.exit();
