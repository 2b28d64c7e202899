//! `abide state copy`, from a real Restate server.

use std::process::Stdio;
use std::time::Duration;

use abide_test_cluster::{ToolOutput, beside_the_test, observe, usage};
use futures::{StreamExt as _, stream};
use http::Method;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::pair::{Pair, Server, pattern};

const COUNT: &str = "select count(*) as n from state";

fn command(from: &Server, to: &Server, options: &[&str]) -> Command {
    let mut command = Command::new(beside_the_test("abide"));
    command.args(["state", "copy", "Store", "--json", "--from", &from.admin, "--admin", &to.admin]).args(options);
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

async fn copy(pair: &Pair, options: &[&str]) -> ToolOutput {
    command(&pair.restate, &pair.abide, options).output().await.unwrap().into()
}

/// The numbers of verified, copied and deleted objects.
#[track_caller]
fn counts(output: &ToolOutput) -> [u64; 3] {
    assert!(output.is_success(), "{output:?}");
    ["verified", "copied", "deleted"].map(|name| output.json()[0][name].as_u64().unwrap())
}

async fn fill(server: &Server, scope: Option<&str>, key: &str, length: u32) {
    server.api.post(&server.url(scope, "call", &format!("{key}/fill")), &json!(length)).await.expect_success();
}

/// All entries but the large ones.
async fn entries(server: &Server) -> Vec<String> {
    let rows = server.rows("select scope, service_key, key, value from state where value_length < 100000").await;
    let mut rows: Vec<String> = rows.as_array().unwrap().iter().map(Value::to_string).collect();
    rows.sort();
    rows
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_service_is_copied_after_an_interruption_in_bounded_memory() {
    const SMALL: u64 = 100_000;
    // Together, they exceed the memory that the command may use.
    const LARGE: u64 = 16;
    const LARGE_BYTES: u32 = 10_000_000;
    const MEMORY_MIB_MAX: u64 = 150;
    let pair = Pair::start().await;
    let Pair { restate, abide, .. } = &pair;
    let create = |n: u64| async move {
        let scope = n.is_multiple_of(10).then(|| format!("tenant{}", n % 1000));
        restate.set_state(scope.as_deref(), &n.to_string(), json!({ "n": n.to_be_bytes() })).await.expect_status(202);
    };
    stream::iter(0..SMALL).for_each_concurrent(64, create).await;
    for n in 0..LARGE {
        fill(restate, None, &format!("large{n}"), LARGE_BYTES).await;
    }
    restate.wait_for(COUNT, json!([{ "n": SMALL + LARGE }])).await;

    let mut first = command(restate, abide, &[]).spawn().unwrap();
    observe::until("the first objects", async || abide.rows(COUNT).await[0]["n"] != 0).await;
    first.kill().await.unwrap();

    let mut second = command(restate, abide, &[]).stdout(Stdio::piped()).spawn().unwrap();
    let process = second.id().unwrap();
    let mut peak = 0;
    while second.try_wait().unwrap().is_none() {
        peak = usage::memory_mib(process, "VmHWM").max(peak);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let [verified, copied, _] = counts(&second.wait_with_output().await.unwrap().into());
    assert_eq!(verified, SMALL + LARGE);
    assert!((1..verified).contains(&copied), "{copied} objects were left for the second run");
    assert!((1..MEMORY_MIB_MAX).contains(&peak), "{peak} MiB");
    assert!(entries(abide).await == entries(restate).await);
    let expected = pattern(LARGE_BYTES);
    for n in 0..LARGE {
        let value = abide.api.get(&format!("{}/api/v1/state/Store/large{n}/{LARGE_BYTES}", abide.admin)).await;
        assert!(value.expect_status(200).body == expected, "large{n}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scopes_keys_and_bytes_arrive_unchanged() {
    let pair = Pair::start().await;
    let Pair { restate, abide, .. } = &pair;
    assert_eq!(counts(&copy(&pair, &[]).await), [0, 0, 0]);
    for scope in [None, Some("a"), Some("b")] {
        for key in ["", "..", "a/ü 中", "it's \\'' \"]}\n"] {
            let state = json!({ "": [], "a/ü": pattern(50_000), "owner": format!("{scope:?}{key}").as_bytes() });
            restate.set_state(scope, key, state).await.expect_status(202);
        }
    }
    for length in [1, 600_000, 700_000] {
        fill(restate, Some("a"), "large", length).await;
    }
    restate.wait_for(COUNT, json!([{ "n": 39 }])).await;
    assert_eq!(counts(&copy(&pair, &[]).await), [13, 13, 0]);
    assert!(entries(abide).await == entries(restate).await);
    assert_eq!(counts(&copy(&pair, &[]).await), [13, 0, 0]);

    // A missing value is copied again only if the object has the mark of an interruption.
    let url = format!("{}/api/v1/state/Store/large/700000?scope=a", abide.admin);
    abide.api.request(Method::DELETE, &url, &[], "").await.unwrap().expect_status(200);
    assert!(copy(&pair, &[]).await.stderr.contains("Store/large in a has different state"));
    abide.api.get(&url).await.expect_status(404);
    let mark = url.replace("700000", "abide-incomplete-copy");
    abide.api.request(Method::PUT, &mark, &[], "").await.unwrap().expect_status(200);
    assert_eq!(counts(&copy(&pair, &[]).await), [13, 1, 0]);
    assert!(abide.api.get(&url).await.body == pattern(700_000));

    // Restate cannot receive this object, and keeps its own.
    fill(abide, Some("a"), "large", 2).await;
    let back = ToolOutput::from(command(abide, restate, &["--overwrite", "--yes"]).output().await.unwrap());
    assert!(back.code == Some(1) && back.stderr.contains("only to Abide"), "{back:?}");
    assert_eq!(restate.rows(COUNT).await[0]["n"], 39);
}

#[tokio::test(flavor = "multi_thread")]
async fn different_state_changes_only_on_request() {
    let pair = Pair::start().await;
    let Pair { restate, abide, .. } = &pair;
    for key in ["changed", "grown", "shrunk", "same"] {
        restate.call(None, &format!("{key}/add")).await;
        abide.call(None, &format!("{key}/add")).await;
    }
    abide.call(None, "changed/add").await;
    abide.call(None, "surplus/add").await;
    fill(abide, None, "grown", 1).await;
    fill(restate, None, "shrunk", 1).await;
    restate.send(None, "same/hold").await;
    restate.wait_for("select lock_name from sys_locks", json!([{ "lock_name": "Store/same" }])).await;
    let before = entries(abide).await;

    let refused = copy(&pair, &[]).await;
    assert_eq!(refused.code, Some(1));
    for text in [
        "the source keeps 1 unfinished invocation of Store",
        "Store/changed has different state",
        "Store/grown has different state",
        "Store/shrunk has different state",
        "Store/surplus is not in the source",
        "differ in 4 objects",
    ] {
        assert!(refused.stderr.contains(text), "{text}: {refused:?}");
    }
    assert!(copy(&pair, &["--overwrite", "--delete"]).await.stderr.contains("not confirmed"));
    assert_eq!(entries(abide).await, before);

    let replaced = copy(&pair, &["--overwrite", "--yes"]).await;
    assert!(replaced.stderr.contains("differ in 1 object; copied 3 of 4"), "{replaced:?}");
    assert_eq!(counts(&copy(&pair, &["--delete", "--yes"]).await), [4, 0, 1]);
    assert_eq!(entries(abide).await, entries(restate).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_without_scopes_is_a_source_and_gets_no_object_of_a_scope() {
    let pair = Pair::with_peer("differential/peer-1.6", None).await;
    let Pair { restate, abide, .. } = &pair;
    restate.set_state(None, "o'neil", json!({ "item": [1] })).await.expect_status(202);
    restate.set_state(None, "", json!({ "large": vec![7; 600_000] })).await.expect_status(202);
    restate.wait_for(COUNT, json!([{ "n": 2 }])).await;
    assert_eq!(counts(&copy(&pair, &[]).await), [2, 2, 0]);
    let sizes = abide.rows("select service_key as key, value_length as n from state order by service_key").await;
    assert_eq!(sizes, json!([{ "key": "", "n": 600_000 }, { "key": "o'neil", "n": 1 }]));

    fill(abide, Some("a"), "scoped", 1).await;
    let back = ToolOutput::from(command(abide, restate, &[]).output().await.unwrap());
    assert!(back.code == Some(1) && back.stderr.contains("the target has no scopes"), "{back:?}");
    assert_eq!(restate.rows(COUNT).await[0]["n"], 2);
}
