// Signing in and out, with tokens of the cluster, of an identity provider and of a proxy.
import assert from "node:assert/strict";
import { generateKeyPairSync, sign } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import https from "node:https";
import { checkView, settled, signIn } from "../visit.mjs";
import { Cluster } from "./cluster.mjs";
import { button, follow, go, open, row, scenario, shop } from "./site.mjs";

/** Browsers report each refused request. */
const expected = /40[0134]/;

async function listen(t, answer) {
    const server = createServer(answer).listen(0, "127.0.0.1");
    await once(server, "listening");
    t.after(() => server.close().closeAllConnections());
    return `http://127.0.0.1:${server.address().port}`;
}

/** A mock of an identity provider. Returns its URL, and a function that issues a token. */
async function startProvider(t) {
    const { publicKey, privateKey } = generateKeyPairSync("ed25519");
    const keys = [{ ...publicKey.export({ format: "jwk" }), kid: "1", alg: "EdDSA" }];
    const issuer = await listen(t, ({ url }, response) =>
        response.end(JSON.stringify(url === "/keys" ? { keys } : { issuer, jwks_uri: `${issuer}/keys` })),
    );
    const encode = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");
    const issue = (claims) => {
        const exp = Math.floor(Date.now() / 1000) + 3600;
        const signed = `${encode({ alg: "EdDSA", kid: "1" })}.${encode({ iss: issuer, aud: "abide", exp, ...claims })}`;
        return `${signed}.${sign(null, Buffer.from(signed), privateKey).toString("base64url")}`;
    };
    return { issuer, issue };
}

/** A node that requires tokens, with the shop. */
async function startSecure(t, env = {}) {
    const secure = await Cluster.start(1, { isSecure: true, env });
    t.after(() => secure.stop());
    await secure.admin("POST", "deployments", { uri: shop.uri });
    const origins = ["admin", "ingress"].map((port) => secure.urlOf(secure.nodes[0][port]));
    return { secure, options: { origin: origins[0], origins, expected } };
}

const form = (page) => page.getByRole("heading", { name: "Sign in to Abide" });

/** Everything that a later user of the browser could read. */
const traces = (page) =>
    page.evaluate(() =>
        [location.href, document.title, document.body.innerText, { ...localStorage }, { ...sessionStorage }]
            .map((part) => JSON.stringify(part))
            .join(),
    );

scenario("nothing of a tenant remains after its token is revoked, or it signs out", async (t) => {
    const { secure, options } = await startSecure(t);
    const id = await secure.send("inventory/secret-key/take", 1, { scope: "acme" });
    const acme = await secure.createToken("acme-support", "viewer in acme");
    const globex = await secure.createToken("globex-support", "viewer in globex");

    const page = await open(t, `invocations/${id}`, options);
    await checkView(page);
    await signIn(page, "abide_wrong");
    await page.getByText("does not accept this token").waitFor();
    await signIn(page, ` Bearer ${acme} `);
    await page.getByRole("heading", { name: "secret-key" }).waitFor();
    await page.getByText("acme-support", { exact: true }).waitFor();
    await checkView(page);
    await follow(page, "state/inventory/secret-key?scope=acme");
    await page.getByText("No invocation holds this key").waitFor();
    await follow(page, "sql");
    await page.getByRole("textbox").first().fill("select 'secret-key'");
    await page.waitForURL(/secret-key/);

    const second = await page.context().newPage();
    await second.goto(`${options.origin}/ui/invocations`);
    await row(second, "secret-key").waitFor();
    // The refusal of a request without the token arrives after the token of the other tabs.
    const third = await page.context().newPage();
    await third.addInitScript(() => {
        const fetchNow = fetch;
        const late = (response) => new Promise((resolve) => setTimeout(resolve, response.ok ? 0 : 500, response));
        window.fetch = (url, options) => fetchNow(url, { ...options, signal: null }).then(late);
    });
    await third.goto(`${options.origin}/ui/invocations`);
    await third.waitForResponse(
        async (response) =>
            response.url().includes("summary") && (await third.evaluate(() => performance.now())) > 2000,
    );
    await third.close();
    assert.equal(await form(page).count(), 0);
    await page.bringToFront();
    await secure.revokeToken("acme-support");
    await page.getByText("Your token has expired or was revoked").waitFor();
    await form(second).waitFor();
    for (const tab of [page, second]) assert.doesNotMatch(await traces(tab), /secret-key|acme|abide_/);

    await signIn(page, globex);
    await page.getByRole("combobox", { name: /^Find/ }).click();
    assert.doesNotMatch(await traces(page), /secret-key|acme/);
    await page.goBack();
    await page.waitForURL(/ui\/overview$/);
    await settled(page);
    assert.doesNotMatch(await traces(page), /secret-key|acme/);
    await go(page, "state/inventory/other?scope=acme");
    await page.getByText("You need the grant “viewer on inventory in acme”").waitFor();

    await button(page, "Sign out").click();
    await page.getByText("You have signed out").waitFor();
    await form(second).waitFor();
    await page.reload();
    await form(page).waitFor();
    assert.doesNotMatch(await traces(page), /globex|abide_/);
});

scenario("an action on all matches counts only those that the token may change", async (t) => {
    const { issuer, issue } = await startProvider(t);
    const issuers = `[{ issuer = "${issuer}", audience = "abide", claim = "grants" }]`;
    const { secure, options } = await startSecure(t, { ABIDE_ACCESS__ISSUERS: issuers });
    for (const scope of ["acme", "acme", "globex"]) {
        await secure.reaches(await secure.send("checkout/wait", undefined, { scope }), "suspended");
    }
    const page = await open(t, "invocations?service=checkout", options);
    await signIn(page, issue({ sub: "ada", grants: ["operator in acme", "viewer in globex"] }));
    await row(page, "globex").waitFor();
    await button(page, "More actions").click();
    await page.getByRole("menuitem", { name: "Cancel all" }).click();
    await page.getByRole("dialog", { name: "Cancel 2 invocations?" }).getByText("You lack permission").waitFor();
});

scenario("one token of an identity provider serves for all that its grants allow, and for no more", async (t) => {
    const { issuer, issue } = await startProvider(t);
    const issuers = `[{ issuer = "${issuer}", audience = "abide", claim = "grants" }]`;
    const { secure, options } = await startSecure(t, { ABIDE_ACCESS__ISSUERS: issuers });
    const waiting = await secure.send("checkout/wait");
    await secure.reaches(await secure.send("inventory/k/take", 1), "completed");
    await secure.admin("PUT", "schedules/daily", { service: "payments", handler: "charge", interval: "1d" });
    await secure.admin("PUT", "limits/rules", [{ pattern: "acme", limits: { concurrency: 5 } }]);
    const [{ id: deployment }] = (await secure.admin("GET", "deployments")).deployments;

    const page = await open(t, "overview", options);
    await signIn(page, issue({ sub: "ada", grants: ["viewer"], exp: 1 }));
    await page.getByText("does not accept this token").waitFor();
    await signIn(page, issue({ sub: "ada", grants: ["viewer", "caller on payments"] }));
    await page.getByText("ada", { exact: true }).waitFor();
    const changes =
        /^(Cancel|Kill|Pause|Edit|Delete|Add|New|Remove|Register|Trigger|Run now|Move|Check|More actions)\b/;
    const views = [
        "invocations",
        `invocations/${waiting}`,
        "state/inventory/k",
        "limits",
        "schedules",
        "kafka",
        "services",
    ];
    for (const view of [...views, "schedules/daily", "deployments", `deployments/${deployment}`]) {
        await go(page, view);
        await settled(page);
        assert.deepEqual(await page.locator("main .button", { hasText: changes }).allInnerTexts(), [], view);
        assert.deepEqual(await page.getByRole("button", { name: changes }).allInnerTexts(), [], view);
    }
    await go(page, "services/checkout?handler=wait");
    await page.getByText("Your token may not call this handler").waitFor();
    await go(page, "services/payments?handler=charge");
    await page.getByRole("textbox", { name: "Input" }).fill(`"order-1"`);
    await button(page, "Call handler").click();
    await page.getByRole("region", { name: "Response" }).getByText("receipt").waitFor();

    await t.test("another website cannot use the session", async () => {
        const website = await listen(t, (_, response) => response.end("<!doctype html>"));
        const other = await page.context().newPage();
        await other.goto(website);
        const url = `${options.origin}/invocations/${waiting}`;
        const [sent] = await Promise.all([
            other.waitForRequest(url),
            other.evaluate(
                (url) =>
                    fetch(url, { mode: "no-cors", credentials: "include" }).then(
                        () => {},
                        () => {},
                    ),
                url,
            ),
        ]);
        assert.equal((await sent.allHeaders()).authorization, undefined);
        assert.equal((await other.goto(url)).status(), 401);
        assert.deepEqual(await page.context().cookies(), []);
    });
});

scenario("a proxy that adds the token needs no form, and a change of its user leaves nothing behind", async (t) => {
    const { secure, options } = await startSecure(t);
    const id = await secure.send("inventory/secret-key/take", 1, { scope: "acme" });
    let token = await secure.createToken("acme-admin", "admin in acme");
    const agent = new https.Agent({ ca: secure.read("certificates/ca.pem") });
    const proxy = await listen(t, (asked, response) => {
        const headers = { ...asked.headers, authorization: `Bearer ${token}` };
        const sent = https.request(options.origin + asked.url, { method: asked.method, headers, agent }, (answer) => {
            response.writeHead(answer.statusCode, answer.headers);
            answer.pipe(response);
        });
        asked.pipe(sent).on("error", () => response.destroy());
    });
    const page = await open(t, `invocations/${id}`, {
        ...options,
        origin: proxy,
        origins: [proxy, ...options.origins],
    });
    await page.getByRole("heading", { name: "secret-key" }).waitFor();
    assert.equal(await button(page, "Sign out").count(), 0);

    await follow(page, "services/payments?handler=charge");
    await page.getByRole("textbox", { name: "Input" }).fill(`"order-1"`);
    await button(page, "Call handler").click();
    await button(page, "Sign in").click();
    await signIn(page.getByRole("dialog"), secure.token);
    await page.getByRole("dialog").waitFor({ state: "detached" });
    await button(page, "Call handler").click();
    await page.getByRole("region", { name: "Response" }).getByText("receipt").waitFor();

    token = await secure.createToken("globex-support", "viewer in globex");
    await page.getByText("globex-support", { exact: true }).waitFor();
    assert.doesNotMatch(await traces(page), /secret-key|acme|abide_/);
});
