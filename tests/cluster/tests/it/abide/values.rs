//! No command changes a user's value: seeded bytes and numbers pass through each one that reads or prints them.

use std::io::Write as _;
use std::process::{Command, Stdio};

use abide_test_cluster::{Cluster, Options, beside_the_test, serve};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use restate_sdk::prelude::*;
use serde_json::{Value, json};

use super::Abide;

const SEEDS: u64 = 12;
const BINARY: &str = "content-type: application/octet-stream";

struct Mirror;

#[restate_sdk::object]
impl Mirror {
    #[handler]
    async fn bytes(&self, _ctx: ObjectContext<'_>, input: Vec<u8>) -> HandlerResult<Vec<u8>> {
        Ok(input)
    }

    #[handler]
    async fn awaits(&self, ctx: ObjectContext<'_>) -> HandlerResult<Vec<u8>> {
        Ok(ctx.awakeable::<Vec<u8>>().1.await?)
    }
}

async fn start() -> (Cluster, Abide) {
    let cluster = Cluster::start(1, Options::small()).await;
    cluster.register(&serve(Endpoint::builder().bind(Mirror).build(), "127.0.0.1").await).await;
    let abide = Abide::at(&cluster, 0);
    (cluster, abide)
}

/// Runs a command that must succeed, between two pipes.
#[track_caller]
fn piped(abide: &Abide, arguments: &[&str], input: &[u8]) -> Vec<u8> {
    let mut command = Command::new(beside_the_test("abide"));
    command.args(arguments).env("ABIDE_ADMIN_URL", &abide.admin).env("ABIDE_INGRESS_URL", &abide.ingress);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    output.stdout
}

/// Bytes that begin like a text, like JSON or like a byte order mark, half of them without an invalid character.
fn bytes_of(seed: u64) -> Vec<u8> {
    let mut random = StdRng::seed_from_u64(seed);
    let beginnings: [&[u8]; 6] = [b"", b"\xef\xbb\xbf", b"\xff\xfe", b"%PDF\r\n", b"[1,\r\n2]", b"0x"];
    let mask = if seed.is_multiple_of(2) { 0xff } else { 0x7f };
    let rest = (0..random.random_range(1..40)).map(|_| random.random::<u8>() & mask);
    [beginnings[seed as usize / 2 % beginnings.len()], &Vec::from_iter(rest)].concat()
}

/// Numbers that a double cannot hold, or that a fast parser rounds wrongly.
fn numbers_of(seed: u64) -> String {
    let mut random = StdRng::seed_from_u64(seed);
    let coordinate = random.random_range(-180.0..180.0_f64);
    let amount = random.random_range(1_u128 << 65..1 << 100);
    format!("[{coordinate},{amount},-{amount}.10,1E+2,-0,51.248178375505404]")
}

#[tokio::test(flavor = "multi_thread")]
async fn bytes_stay_as_they_are() {
    let (_cluster, abide) = start().await;
    for seed in 0..SEEDS {
        let bytes = bytes_of(seed);
        let in_json = |line: Vec<u8>, name: &str| {
            let printed: Value = serde_json::from_slice(&line).unwrap();
            let binary = printed[format!("{name}_base64")].as_str().map(|text| BASE64_STANDARD.decode(text).unwrap());
            binary.unwrap_or_else(|| printed[name].as_str().unwrap().into())
        };
        let call = ["call", "Mirror/a/bytes", "-", "-H", BINARY];
        assert_eq!(piped(&abide, &call, &bytes), bytes, "{seed}");
        assert_eq!(in_json(piped(&abide, &[&call[..], &["--json"]].concat(), &bytes), "result"), bytes, "{seed}");

        piped(&abide, &["state", "set", "Mirror", "a", "last", "-", "--raw"], &bytes);
        assert_eq!(piped(&abide, &["state", "get", "Mirror", "a", "last", "--raw"], b""), bytes, "{seed}");
        for get in [&["state", "get", "Mirror", "a", "last", "--json"][..], &["state", "get", "Mirror", "a", "--json"]]
        {
            assert_eq!(in_json(piped(&abide, get, b""), "value"), bytes, "{seed}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn numbers_keep_each_digit() {
    let (cluster, abide) = start().await;
    abide.prints("streams enable Mirror");
    for seed in 0..SEEDS {
        let numbers = &*numbers_of(seed);
        let has_them = |arguments: &[&str]| {
            for option in [&[][..], &["--json"]] {
                let printed = abide.prints(&[arguments, option].concat());
                assert!(printed.contains(numbers), "{arguments:?} {option:?} has printed {printed} for {numbers}");
            }
        };
        has_them(&["call", "Mirror/a/bytes", numbers]);
        abide.prints(&["state", "set", "Mirror", "a", "last", numbers]);
        has_them(&["state", "get", "Mirror", "a", "last"]);
        assert!(abide.prints("state get Mirror a --json").contains(numbers));
        has_them(&["sql", "select value_utf8 from state"]);

        let id = abide.prints("call Mirror/b/awaits --send");
        abide.succeeds(&["invocations", "complete", &id, numbers]).await;
        abide.until(&id, "succeeded").await;
        assert!(abide.prints(&["invocations", "show", &id, "--json"]).contains(numbers));

        abide.prints(&["schedules", "set", "daily", "Mirror/a/bytes", numbers, "--every", "1d"]);
        has_them(&["schedules", "show", "daily"]);
        let file = "[daily]\nservice = 'Mirror'\nkey = 'a'\nhandler = 'bytes'\ninterval = '1d'\npayload = 1";
        let plan = piped(&abide, &["schedules", "apply", "--file", "-", "--dry-run", "--json"], file.as_bytes());
        assert!(String::from_utf8_lossy(&plan).contains(numbers));

        let put = ["metadata", "put", "--key", "mine", "--value", numbers, "--yes", "--json"];
        assert!(cluster.tool(0, &put).await.stdout.contains(numbers));
        let patch = ["metadata", "patch", "--key", "mine", "--patch", "[]", "--yes"];
        let refused = cluster.tool(0, &patch).await;
        assert!(refused.code == Some(1) && refused.stderr.contains("would change the digits"), "{refused:?}");
        assert!(cluster.tool(0, "metadata get mine --json").await.stdout.contains(numbers));

        let meta = json!({
            "io.modelcontextprotocol/protocolVersion": "2026-07-28",
            "io.modelcontextprotocol/clientCapabilities": {},
        });
        let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params":
            {"_meta": meta, "name": "call_handler", "arguments": {"handler": "Mirror/a/bytes", "input": "NUMBERS"}}});
        let call = call.to_string().replace(r#""NUMBERS""#, numbers) + "\n";
        let reply = String::from_utf8(piped(&abide, &["mcp", "--allow-changes"], call.as_bytes())).unwrap();
        assert!(reply.contains(numbers), "{reply}");
    }
    for number in ["-1.50", "-1.5e-3", "-1e+21"] {
        assert_eq!(abide.prints(&["call", "Mirror/a/bytes", number]), number);
        abide.prints(&["state", "set", "Mirror", "a", "last", number, "--yes"]);
        assert_eq!(abide.prints("state get Mirror a last"), number);
    }
    assert_eq!(abide.prints(&["sql", "--json", "select 51.248178375505404 as it"]), r#"{"it":51.248178375505404}"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn saved_queries_are_accepted() {
    let (cluster, abide) = start().await;
    for beginning in ["-- Open orders\n", "\u{feff}", "\u{feff}-- Open orders\r\n", "/* Open orders */"] {
        let query = format!("{beginning}select 7 as it;\n");
        assert_eq!(abide.json(&["sql", &query]), [json!({"it": 7})]);
        assert_eq!(cluster.operator(&["sql", &query]).await, [json!({"it": 7})]);
    }
    assert_eq!(abide.run(&["sql", "--jsno"]).code, Some(2));
    let patch = ["metadata", "patch", "--key", "nodes", "--dry-run", "--patch", "\u{feff}[]"];
    assert_eq!(cluster.tool(0, &patch).await.code, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_of_another_origin_can_read_each_answer() {
    let origin = "https://shop.example";
    let ingress = format!("request-size-limit = 2000\nallowed-origins = ['{origin}']");
    let cluster = Cluster::start(1, Options { ingress, ..Options::small() }).await;
    cluster.register(&serve(Endpoint::builder().bind(Mirror).build(), "127.0.0.1").await).await;
    for (target, length, status) in [("bytes", 1, 200), ("bytes", 3000, 413), ("unknown", 1, 404)] {
        let url = format!("{}/Mirror/a/{target}", cluster.ingress(0));
        let headers = [("origin", origin), ("idempotency-key", "one"), ("content-type", "application/octet-stream")];
        let answer = cluster.api().request(http::Method::POST, &url, &headers, "x".repeat(length)).await.unwrap();
        assert_eq!(answer.expect_status(status).headers["access-control-allow-origin"], origin);
        let exposed = answer.headers["access-control-expose-headers"].to_str().unwrap();
        let is_readable = |name: &&str| {
            ["access-control-", "connection", "content-", "date", "vary"].iter().any(|safe| name.starts_with(safe))
        };
        for name in answer.headers.keys().map(http::HeaderName::as_str).filter(|name| !is_readable(name)) {
            assert!(exposed.contains(name), "{name}");
        }
    }
}
