//! An SDK endpoint that violates the protocol harms only its own invocations.
//!
//! `ABIDE_HOSTILE_SCRIPT` selects one script [default: all scripts].

#![allow(clippy::too_many_lines, reason = "tests")]

use std::collections::BTreeMap;
use std::time::Duration;

use abide_test_cluster::observe::eventually;
use abide_test_cluster::scripted::{
    CALL, END, ERROR, Ending, INPUT, OUTPUT, PROPOSE_RUN, SET_STATE, SLEEP, START, SUSPENSION, Script,
    ScriptedEndpoint, frame, frame_of_length, output, put_bytes_field,
};
use abide_test_cluster::{Cluster, Options};
use bytes::{Bytes, BytesMut};
use serde_json::json;

/// The number of scripts that run concurrently. Run a single one with `ABIDE_HOSTILE_SCRIPT` to isolate a failure.
const SCRIPTS_AT_A_TIME: usize = 4;
/// A frame type that no version of the protocol defines.
const UNKNOWN: u16 = 0x03EE;
const NOTIFICATION_OF_SLEEP: u16 = 0x800C;
const SIGNAL: u16 = 0xFBFF;

fn end() -> Bytes {
    frame(END, &[])
}

/// A payload with one length-delimited field.
fn field(number: u32, content: &[u8]) -> BytesMut {
    let mut payload = BytesMut::new();
    put_bytes_field(&mut payload, number, content);
    payload
}

fn scripts() -> BTreeMap<String, Script> {
    let garbage: Vec<u8> = (0..4096u32).map(|i| (i * 7919 % 251) as u8).collect();
    // A call to an unknown service, with its two completion ids.
    let mut call = field(1, b"NoSuchService");
    call.extend_from_slice(&field(2, b"nothing"));
    call.extend_from_slice(&[0x50, 1, 0x58, 2]);
    let state = field(1, b"key");
    let scripts = [
        ("garbage", Script::send([Bytes::from(garbage)])),
        ("nothing", Script::send([])),
        ("hang", Script::send([]).then(Ending::Hang)),
        ("reset", Script::send([output("1")]).then(Ending::Reset)),
        ("end_first", Script::send([end()])),
        ("output_without_end", Script::send([output("1")])),
        ("output_without_result", Script::send([frame(OUTPUT, &[]), end()])),
        ("output_twice", Script::send([output("1"), output("2"), end()])),
        ("undecodable_output", Script::send([frame(OUTPUT, &[0xFF; 40]), end()])),
        ("start_from_the_endpoint", Script::send([frame(START, &[]), end()])),
        ("input_from_the_endpoint", Script::send([frame(INPUT, &[]), output("1"), end()])),
        ("notification_from_the_endpoint", Script::send([frame(NOTIFICATION_OF_SLEEP, &[0x08, 1, 0x22, 0]), end()])),
        ("signal_from_the_endpoint", Script::send([frame(SIGNAL, &[0x10, 17, 0x22, 0]), end()])),
        ("unknown_type", Script::send([frame(UNKNOWN, b"?"), end()])),
        ("custom_command", Script::send([frame(0xFC01, b"?"), end()])),
        ("run_result_for_nothing", Script::send([frame(PROPOSE_RUN, &[0x08, 99, 0x72, 1, b'1'])]).then(Ending::Hang)),
        ("suspension_on_nothing", Script::send([frame(SUSPENSION, &[])])),
        ("suspension_on_an_unknown_id", Script::send([frame(SUSPENSION, &[0x0A, 1, 77])])),
        ("sleep_without_an_id", Script::send([frame(SLEEP, &[0x08, 1])]).then(Ending::Hang)),
        (
            "sleep_for_ever",
            Script::send([frame(SLEEP, &[0x08, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 1, 0x58, 1])])
                .then(Ending::Hang),
        ),
        (
            "same_id_twice",
            Script::send([frame(SLEEP, &[0x08, 1, 0x58, 1]), frame(SLEEP, &[0x08, 1, 0x58, 1])]).then(Ending::Hang),
        ),
        ("call_to_an_unknown_service", Script::send([frame(CALL, &call)]).then(Ending::Hang)),
        ("state_of_a_service", Script::send([frame(SET_STATE, &state), output("1"), end()])),
        ("error_of_garbage", Script::send([frame(ERROR, &[0x12, 3, 0xFF, 0xFE, 0xFD])])),
        ("oversized", Script::send([frame_of_length(OUTPUT, u32::MAX, b"x")]).then(Ending::Hang)),
        (
            "oversized_and_endless",
            Script::send([frame_of_length(OUTPUT, u32::MAX, b"x"), Bytes::from(vec![0; 65536])]).then(Ending::Endless),
        ),
        ("cut_short", Script::send([frame_of_length(OUTPUT, 1000, b"x")])),
        ("half_a_header", Script::send([Bytes::from_static(&[4, 1, 0])])),
        ("endless_zeros", Script::send([Bytes::from(vec![0; 65536])]).then(Ending::Endless)),
        (
            "wrong_content_type",
            Script { content_type: Some("text/html".to_owned()), ..Script::send([output("1"), end()]) },
        ),
        ("wrong_status", Script { status: 418, ..Script::send([output("1"), end()]) }),
    ];
    let mut scripts: BTreeMap<String, Script> =
        scripts.into_iter().map(|(name, script)| (name.to_owned(), script)).collect();
    // These two succeed, because frames after End are ignored.
    scripts.insert("good".to_owned(), Script::send([output("\"good\""), end()]));
    scripts.insert(
        "frames_after_end".to_owned(),
        Script::send([output("\"first\""), end(), output("\"second\""), frame(UNKNOWN, b"?"), end()]),
    );
    scripts
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hostile_endpoint_harms_only_its_own_invocations() {
    let scripts = scripts();
    let names: Vec<String> = scripts.keys().cloned().collect();
    let endpoint = ScriptedEndpoint::start("Hostile", scripts).await.unwrap();
    let mut cluster = Cluster::start(3, Options::small()).await;
    cluster.register(&endpoint.uri()).await;
    wait_until_good_answers(&cluster).await;

    let chosen: Vec<&String> = names.iter().filter(|name| is_chosen(name)).collect();
    for scripts in chosen.chunks(SCRIPTS_AT_A_TIME) {
        println!("scripts: {scripts:?}");
        let mut invocations = Vec::new();
        for name in scripts {
            // Several invocations, so that every node is likely to lead one of them.
            for node in 0..3 {
                let target = format!("Hostile/{name}");
                let invocation = cluster.send(node, &target, &json!(null)).await;
                invocations.push((name, node, invocation));
            }
        }
        // Long enough for the first attempt and a retry.
        tokio::time::sleep(Duration::from_millis(700)).await;
        cluster.assert_running();
        for node in 0..3 {
            let answer = cluster.call(node, "Hostile/good", &json!(null)).await;
            assert_eq!(answer.expect_success(), json!("good"), "after {scripts:?}");
        }
        cluster.assert_running();
        for (name, node, invocation) in &invocations {
            kill_invocation(&cluster, *node, invocation, name).await;
        }
    }
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn frames_after_the_end_are_ignored() {
    let endpoint = ScriptedEndpoint::start("Hostile", scripts()).await.unwrap();
    let mut cluster = Cluster::start(1, Options::small()).await;
    cluster.register(&endpoint.uri()).await;
    wait_until_good_answers(&cluster).await;
    let target = "Hostile/frames_after_end";
    for _ in 0..20 {
        let answer = cluster.call(0, target, &json!(1)).await;
        assert_eq!(answer.expect_success(), json!("first"));
    }
    cluster.assert_running();
}

fn is_chosen(name: &str) -> bool {
    match std::env::var("ABIDE_HOSTILE_SCRIPT") {
        Ok(chosen) => chosen == name,
        Err(_) => !["good", "frames_after_end"].contains(&name),
    }
}

/// Kills an invocation, which must work whatever its endpoint does.
async fn kill_invocation(cluster: &Cluster, node: usize, invocation: &str, name: &str) {
    let killed = cluster.operate(node, invocation, "kill").await;
    // 409 means that it has already completed.
    assert!(killed.status.is_success() || killed.status.as_u16() == 409, "{name}: {}", killed.text());
    let ended = tokio::time::timeout(Duration::from_secs(20), cluster.attach(node, invocation)).await;
    assert!(ended.is_ok(), "{name}: {invocation} did not complete");
}

async fn wait_until_good_answers(cluster: &Cluster) {
    for node in 0..cluster.len() {
        let call = async || cluster.call(node, "Hostile/good", &json!(null)).await.success();
        eventually("the node knows the service", call).await;
    }
}
