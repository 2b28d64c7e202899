//! Attempts at endpoints that violate the protocol. Only the attempt itself must fail.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::support::*;
use abide_schema::HttpVersion;
use abide_service_protocol::{MessageType, proto};
use abide_types::{AwakeableId, InvocationId, PartitionKey, RunTag};
use bytes::{Bytes, BytesMut};
use expect_test::{Expect, expect};
use http::Response;
use prost::Message;

/// Checks the effects of an endpoint that sends `bytes` and then ends its response.
async fn check(service: &str, handler: &str, version: u32, bytes: Bytes, expected: Expect) {
    let uri = endpoint_that_sends(bytes).await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", version);
    expected.assert_eq(&leader.run(service, handler).await);
}

async fn endpoint_that_sends(bytes: Bytes) -> String {
    endpoint(move |mut stream| {
        let bytes = bytes.clone();
        async move {
            stream.replay().await;
            stream.accept();
            stream.send_slowly(bytes).await;
            stream.end();
        }
    })
    .await
}

fn raw(ty: u16, length: u32, payload: &[u8]) -> Bytes {
    let mut out = BytesMut::new();
    out.extend_from_slice(&ty.to_be_bytes());
    out.extend_from_slice(&[0, 0]);
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(payload);
    out.freeze()
}

#[tokio::test]
async fn a_stream_without_a_terminal_message_fails() {
    check(
        "Plain",
        "h",
        6,
        Bytes::new(),
        expect![[r#"
        failed - [500] the endpoint closed the stream without an End, Suspension or Error message
    "#]],
    )
    .await;
    check(
        "Plain",
        "h",
        6,
        join([run(1), output("1")]),
        expect![[r#"
        pinned v6
        Run { completion: 1 }
        Output(Value(b"1"))
        failed - [500] the endpoint closed the stream without an End, Suspension or Error message
    "#]],
    )
    .await;
    check(
        "Plain",
        "h",
        6,
        raw(0x0401, 10, b"short"),
        expect![[r#"
        failed - [500] stream ended inside a frame, after 13 bytes of it
    "#]],
    )
    .await;
}

#[tokio::test]
async fn an_end_without_a_result_is_rejected() {
    check(
        "Plain",
        "h",
        6,
        end(),
        expect![[r#"
        failed RT0012 [500] End without an Output
    "#]],
    )
    .await;
    check(
        "Plain",
        "h",
        6,
        join([run(1), end()]),
        expect![[r#"
        pinned v6
        Run { completion: 1 }
        failed RT0012 [500] End without an Output
    "#]],
    )
    .await;
    check(
        "Plain",
        "h",
        6,
        join([raw(0x0401, 0, b""), end()]),
        expect![[r#"
            failed RT0012 [500] Output lacks its result RelatedCommand { index: Some(1), name: None, ty: Some(1025) }
        "#]],
    )
    .await;
}

#[tokio::test]
async fn unexpected_frames_are_rejected() {
    for (ty, expected) in [
        (
            0x0000,
            expect![[r#"
            failed RT0012 [500] unexpected message Start
        "#]],
        ),
        (
            0x0004,
            expect![[r#"
            failed RT0012 [500] unexpected message CommandAck
        "#]],
        ),
        (
            0x0007,
            expect![[r#"
            failed RT0012 [500] unexpected message ProposeRunCompletionAck
        "#]],
        ),
        (
            0x800D,
            expect![[r#"
            failed RT0012 [500] unexpected message CallCompletion
        "#]],
        ),
        (
            0x0400,
            expect![[r#"
            failed RT0012 [500] unexpected message Input
        "#]],
        ),
        (
            0x0200,
            expect![[r#"
            failed RT0012 [500] unexpected message GetStateEphemeral in service protocol v7
        "#]],
        ),
        (
            0x040F,
            expect![[r#"
            failed RT0012 [500] unknown message type 0x040f
        "#]],
        ),
        (
            0xFC00,
            expect![[r#"
            failed RT0012 [500] unknown message type 0xfc00
        "#]],
        ),
    ] {
        check("Plain", "h", 7, raw(ty, 0, b""), expected).await;
    }
}

#[tokio::test]
async fn malformed_frames_are_rejected() {
    check(
        "Plain",
        "h",
        6,
        raw(0x0411, 3, &[0xFF, 0xFF, 0xFF]),
        expect![[r#"
            failed RT0012 [500] cannot decode Run: failed to decode Protobuf message: invalid varint RelatedCommand { index: Some(1), name: None, ty: Some(1041) }
        "#]],
    )
    .await;
    check(
        "Plain",
        "h",
        6,
        Bytes::from_static(b"HTTP/1.1 200 OK\r\n\r\n"),
        expect![[r#"
            failed RT0003 [500] message of type 0x4854 has 791752241 bytes, the limit is 33816575
        "#]],
    )
    .await;
    let headers = [0x22, 0x00].repeat(100_000);
    check(
        "Plain",
        "h",
        6,
        raw(0x040D, 200_000, &headers),
        expect![[r#"
            failed RT0012 [500] cannot decode Call: more than 50000 fields RelatedCommand { index: Some(1), name: None, ty: Some(1037) }
        "#]],
    )
    .await;
}

#[tokio::test]
async fn a_message_that_exceeds_the_limit_is_rejected_at_its_header() {
    check(
        "Plain",
        "h",
        6,
        raw(0x0401, 33_816_576, b""),
        expect![[r#"
        failed RT0003 [500] message of type 0x0401 has 33816576 bytes, the limit is 33816575
    "#]],
    )
    .await;
}

#[tokio::test]
async fn messages_with_missing_fields_are_rejected() {
    check(
        "Plain",
        "h",
        6,
        raw(0x0005, 2, &[8, 1]),
        expect![[r#"
        failed RT0012 [500] ProposeRunCompletion for 1 lacks its result
    "#]],
    )
    .await;
    check(
        "Plain",
        "h",
        6,
        raw(0x0001, 0, b""),
        expect![[r#"
        failed RT0012 [500] Suspension: the await tree is empty
    "#]],
    )
    .await;
    check(
        "Plain",
        "h",
        7,
        raw(0x0001, 0, b""),
        expect![[r#"
        failed RT0012 [500] Suspension: the await tree is empty
    "#]],
    )
    .await;
    check(
        "Plain",
        "h",
        7,
        raw(0x0006, 0, b""),
        expect![[r#"
        failed RT0012 [500] AwaitingOn: the await tree is empty
    "#]],
    )
    .await;
    let signal = proto::SendSignalCommand { target_invocation_id: "inv_1xyz".into(), ..Default::default() };
    check(
        "Plain",
        "h",
        7,
        message(MessageType::SendSignal, &signal),
        expect![[r#"
            failed RT0017 [500] SendSignal: invalid id 'inv_1xyz' RelatedCommand { index: Some(1), name: None, ty: Some(1040) }
        "#]],
    )
    .await;
}

#[tokio::test]
async fn the_answer_to_an_awakeable_with_a_secret_waits_for_version_13() {
    let invocation = InvocationId::new(PartitionKey(1), [2; 16]);
    let id = AwakeableId { invocation, run: RunTag::Secret([3; RunTag::SECRET_LENGTH]), signal: 17 };
    let answer = proto::CompleteAwakeableCommand {
        awakeable_id: id.to_string(),
        result: Some(proto::complete_awakeable_command::Result::Value(proto::Value::default())),
        ..Default::default()
    };
    let bytes = join([message(MessageType::CompleteAwakeable, &answer), output("1"), end()]);
    let uri = endpoint_that_sends(bytes).await;
    for (state_machine, expected) in [(12, "failed RT0017"), (13, "pinned v6\nCompleteAwakeable")] {
        let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
        let mut attempt = leader.attempt("Plain", "h");
        attempt.state_machine = state_machine;
        let _handle = leader.start(attempt).await;
        let transcript = leader.transcript().await;
        assert!(transcript.starts_with(expected), "{transcript}");
    }
}

#[tokio::test]
async fn deeply_nested_futures_pause_the_invocation() {
    let mut future = proto::Future { waiting_completions: vec![1], ..Default::default() };
    for _ in 0..1000 {
        future = proto::Future { nested_futures: vec![future.encode_to_vec().into()], ..Default::default() };
    }
    let suspension = proto::Suspension { awaiting_on: future.encode_to_vec().into(), ..Default::default() };
    check(
        "Plain",
        "h",
        7,
        message(MessageType::Suspension, &suspension),
        expect![[r#"
            failed RT0025 [500] Suspension: await tree is nested deeper than 1000 Pause
        "#]],
    )
    .await;
}

fn set() -> Bytes {
    message(
        MessageType::SetState,
        &proto::SetStateCommand { key: "a".into(), value: Some(proto::Value::default()), name: "mine".into() },
    )
}

fn get() -> Bytes {
    message(
        MessageType::GetLazyState,
        &proto::GetLazyStateCommand { key: "a".into(), result_completion_id: 1, ..Default::default() },
    )
}

fn promise() -> Bytes {
    message(
        MessageType::PeekPromise,
        &proto::PeekPromiseCommand { key: "a".into(), result_completion_id: 1, ..Default::default() },
    )
}

#[tokio::test]
async fn services_and_objects_can_only_use_their_own_features() {
    check("Plain", "h", 6, get(), expect![[r#"
        failed RT0017 [500] GetLazyState: a plain service has no state RelatedCommand { index: Some(1), name: None, ty: Some(1026) }
    "#]]).await;
    check("Plain", "h", 6, set(), expect![[r#"
        failed RT0017 [500] SetState: a plain service has no state RelatedCommand { index: Some(1), name: Some("mine"), ty: Some(1027) }
    "#]]).await;
    check("Object", "shared", 6, join([get(), set()]), expect![[r#"
        pinned v6
        GetLazyState { key: b"a", completion: 1 }
        failed RT0017 [500] SetState: a shared handler cannot change state RelatedCommand { index: Some(2), name: Some("mine"), ty: Some(1027) }
    "#]]).await;
    check(
        "Object",
        "h",
        6,
        join([set(), get(), promise()]),
        expect![[r#"
            pinned v6
            SetState { key: b"a", value: b"" }
            GetLazyState { key: b"a", completion: 1 }
            failed RT0017 [500] PeekPromise: only workflows have promises RelatedCommand { index: Some(3), name: None, ty: Some(1034) }
        "#]],
    )
    .await;
}

#[tokio::test]
async fn only_the_run_of_a_workflow_can_change_state() {
    let all = || join([get(), promise(), set()]);
    check("Flow", "shared", 6, all(), expect![[r#"
        pinned v6
        GetLazyState { key: b"a", completion: 1 }
        PeekPromise { key: "a", completion: 1 }
        failed RT0017 [500] SetState: a shared handler cannot change state RelatedCommand { index: Some(3), name: Some("mine"), ty: Some(1027) }
    "#]]).await;
    check(
        "Flow",
        "run",
        6,
        join([all(), output("1"), end()]),
        expect![[r#"
            pinned v6
            GetLazyState { key: b"a", completion: 1 }
            PeekPromise { key: "a", completion: 1 }
            SetState { key: b"a", value: b"" }
            Output(Value(b"1"))
            end
        "#]],
    )
    .await;
}

#[tokio::test]
async fn a_call_to_a_plain_service_with_a_key_is_rejected() {
    let call = proto::CallCommand {
        service_name: "Plain".into(),
        handler_name: "h".into(),
        key: "k".into(),
        ..Default::default()
    };
    check(
        "Plain",
        "h",
        6,
        message(MessageType::Call, &call),
        expect![[r#"
            failed RT0017 [500] cannot call Plain with key 'k': it is a plain service RelatedCommand { index: Some(1), name: None, ty: Some(1037) }
        "#]],
    )
    .await;
}

#[tokio::test]
async fn a_call_of_a_handler_has_the_limits_of_the_ingress() {
    let call = proto::CallCommand { service_name: "Flow".into(), handler_name: "run".into(), ..Default::default() };
    let long_key = proto::CallCommand { key: "k".repeat(65_537), ..call.clone() };
    let refusal = expect![[r#"
        failed RT0017 [500] Call: too long: 65537 bytes in the key, the limit is 65536 RelatedCommand { index: Some(1), name: None, ty: Some(1037) }
    "#]];
    check("Plain", "h", 6, message(MessageType::Call, &long_key), refusal).await;
    let header = proto::Header { key: "a".into(), value: "v".repeat(300_000) };
    let long_head = proto::CallCommand { headers: vec![header], idempotency_key: Some("k".repeat(300_000)), ..call };
    let refusal = expect![[r#"
        failed RT0017 [500] Call: too long: 600001 bytes in the headers and the idempotency key, the limit is 417792 RelatedCommand { index: Some(1), name: None, ty: Some(1037) }
    "#]];
    check("Plain", "h", 6, message(MessageType::Call, &long_head), refusal).await;
}

#[tokio::test]
async fn the_second_proposal_for_a_run_is_ignored() {
    let frames = join([run(1), proposal(1, "a"), proposal(1, "b"), output("1"), end()]);
    check(
        "Plain",
        "h",
        6,
        frames,
        expect![[r#"
        pinned v6
        Run { completion: 1 }
        proposal completion 1 Value(b"a")
        Output(Value(b"1"))
        end
    "#]],
    )
    .await;
}

#[tokio::test]
async fn frames_after_the_end_are_ignored() {
    let frames = join([output("1"), end(), run(1), end(), raw(0x7777, 1_000_000, b"x")]);
    check(
        "Plain",
        "h",
        6,
        frames,
        expect![[r#"
        pinned v6
        Output(Value(b"1"))
        end
    "#]],
    )
    .await;
}

#[tokio::test]
async fn unexpected_heads_fail_the_attempt() {
    let uri = endpoint(|mut stream| async move {
        let (start, _) = stream.replay().await;
        let head = Response::builder();
        let head = match start.random_seed {
            0 => head.header("content-type", "text/html"),
            1 => head.status(404),
            2 => head.status(415),
            3 => head.status(503).header("retry-after", "7"),
            _ => head.status(204),
        };
        stream.answer(head.body(()).unwrap(), false);
        stream.finish().await;
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    let mut transcript = String::new();
    for seed in 0..5 {
        let mut attempt = leader.attempt("Plain", "h");
        attempt.random_seed = seed;
        let handle = leader.start(attempt).await;
        transcript += &leader.transcript().await;
        drop(handle);
    }
    expect![[r#"
        failed RT0012 [500] unexpected content type 'text/html', expected 'application/vnd.restate.invocation.v6'
        failed RT0012 [500] unexpected http status code: 404 Not Found
        failed RT0015 [415] the endpoint does not support service protocol v6: it answered 415 Unsupported Media Type not counted
        unreachable
        failed RT0023 [500] the endpoint limits the rate: it answered 503 Service Unavailable After(7s) not counted
        failed RT0012 [500] unexpected content type 'none', expected 'application/vnd.restate.invocation.v6'
    "#]].assert_eq(&transcript);
}

#[tokio::test]
async fn an_error_status_before_the_journal_is_read_ends_the_attempt() {
    let uri = endpoint(|mut stream| async move {
        // The journal exceeds the flow-control windows and is not read.
        let head = Response::builder().status(413).body(()).unwrap();
        stream.answer(head, true);
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    let mut attempt = leader.attempt("Plain", "h");
    for _ in 0..20 {
        attempt
            .journal
            .push(abide_service_protocol::RawEntry { ty: MessageType::Run.code(), payload: vec![0; 1_000_000].into() });
    }
    let _handle = leader.start(attempt).await;
    expect![[r#"
        failed RT0019 [500] the journal is too large for the endpoint: it answered 413 Payload Too Large
    "#]]
    .assert_eq(&leader.transcript().await);
}

#[tokio::test]
async fn an_endpoint_that_does_not_read_is_reset() {
    let uri = endpoint(|mut stream| async move {
        stream.accept();
        stream.reset().await;
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    let mut attempt = leader.attempt("Quick", "h");
    attempt
        .journal
        .push(abide_service_protocol::RawEntry { ty: MessageType::Run.code(), payload: vec![0; 20_000_000].into() });
    let _handle = leader.start(attempt).await;
    expect![[r#"
        failed RT0001 [500] the endpoint was inactive for 100ms
    "#]]
    .assert_eq(&leader.transcript().await);
}

#[tokio::test]
async fn incomplete_messages_are_limited_by_the_budget() {
    let uri = endpoint(|mut stream| async move {
        stream.replay().await;
        stream.accept();
        stream.send(raw(0x0401, 30_000_000, b""));
        while stream.send_slowly(vec![0; 100_000].into()).await {}
    })
    .await;
    let mut leader = Leader::with(&uri, "BIDI_STREAM", 6, HttpVersion::Http2, |options| {
        options.memory_bytes_max = 1_000_000;
    });
    expect![[r#"
        failed RT0001 [500] the memory budget for incomplete messages is exhausted not counted
    "#]]
    .assert_eq(&leader.run("Plain", "h").await);
    // The first attempt has released its memory.
    expect![[r#"
        failed RT0001 [500] the memory budget for incomplete messages is exhausted not counted
    "#]]
    .assert_eq(&leader.run("Plain", "h").await);
}

#[tokio::test]
async fn an_attempt_does_not_count_if_others_have_the_memory() {
    let uri = endpoint(|mut stream| async move {
        stream.replay().await;
        stream.accept();
        stream.send(raw(0x0401, 800_000, b""));
        stream.send_slowly(vec![0; 700_000].into()).await;
        stream.finish().await;
    })
    .await;
    let mut leader = Leader::with(&uri, "BIDI_STREAM", 6, HttpVersion::Http2, |options| {
        options.memory_bytes_max = 1_000_000;
    });
    let one = leader.attempt("Plain", "h");
    let other = leader.attempt("Plain", "h");
    let _handles = (leader.start(one).await, leader.start(other).await);
    let failed = leader.transcript().await;
    assert!(failed.ends_with("NotStarted not counted\n"), "{failed}");
}

#[tokio::test]
async fn a_slow_leader_applies_back_pressure_to_the_endpoint() {
    let uri = endpoint(|mut stream| async move {
        stream.replay().await;
        stream.accept();
        while stream.send_slowly(vec![0; 60_000].into()).await {}
    })
    .await;
    // Zeros are Start messages without content, and the first one is rejected.
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    expect![[r#"
        failed RT0012 [500] unexpected message Start
    "#]]
    .assert_eq(&leader.run("Plain", "h").await);

    const COMMANDS: usize = 1000;
    let sent = Arc::new(AtomicUsize::new(0));
    let counter = sent.clone();
    let uri = endpoint(move |mut stream| {
        let counter = counter.clone();
        async move {
            stream.replay().await;
            stream.accept();
            let command =
                message(MessageType::Run, &proto::RunCommand { result_completion_id: 1, name: "n".repeat(50_000) });
            for _ in 0..COMMANDS {
                assert!(stream.send_slowly(command.clone()).await);
                counter.fetch_add(1, Ordering::Relaxed);
            }
            stream.send_slowly(join([output("1"), end()])).await;
            stream.finish().await;
        }
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    let (sender, effects) = tokio::sync::mpsc::channel(1);
    leader.sender = sender;
    leader.effects = effects;
    let attempt = leader.attempt("Plain", "h");
    let _handle = leader.start(attempt).await;
    let mut before = usize::MAX;
    while before != sent.load(Ordering::Relaxed) {
        before = sent.load(Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    assert!((1..COMMANDS / 2).contains(&before), "{before}");
    assert!(leader.transcript().await.ends_with("end\n"));
    assert_eq!(sent.load(Ordering::Relaxed), COMMANDS);
}

#[tokio::test]
async fn a_message_that_exceeds_the_memory_of_its_invocation_pauses_it() {
    // A message of two megabytes, of which one is sent.
    let bytes = join([raw(MessageType::Output.code(), 2 << 20, &[]), Bytes::from(vec![0; 1 << 20])]);
    let uri = answering(bytes).await;
    let mut leader = Leader::with(&uri, "BIDI_STREAM", 6, HttpVersion::Http2, |options| {
        options.attempt_memory_bytes_max = 100_000;
    });
    expect![[r#"
        failed RT0003 [500] a message has 2097152 bytes, `worker.invoker.per-invocation-memory-limit` is 100000 Pause
    "#]]
    .assert_eq(&leader.run("Plain", "h").await);
}

#[tokio::test]
async fn the_maximum_nesting_of_futures_is_configurable() {
    let mut future = proto::Future { waiting_completions: vec![1], ..Default::default() };
    for _ in 0..3 {
        future = proto::Future { nested_futures: vec![future.encode_to_vec().into()], ..Default::default() };
    }
    let awaiting_on: Bytes = future.encode_to_vec().into();
    let hint = proto::AwaitingOn { awaiting_on: awaiting_on.clone(), executing_side_effects: false };
    let suspension = proto::Suspension { awaiting_on, ..Default::default() };
    let uri =
        answering(join([message(MessageType::AwaitingOn, &hint), message(MessageType::Suspension, &suspension)])).await;
    for (depth, expected) in [
        (4, "suspended on completion 1\n"),
        (3, "failed RT0025 [500] AwaitingOn: await tree is nested deeper than 3 Pause\n"),
    ] {
        let mut leader = Leader::with(&uri, "BIDI_STREAM", 7, HttpVersion::Http2, |options| {
            options.await_depth_max = depth;
        });
        assert_eq!(leader.run("Plain", "h").await, expected);
    }
}

#[tokio::test]
async fn scopes_are_rejected_unless_enabled() {
    let call = message(
        MessageType::Call,
        &proto::CallCommand {
            service_name: "Plain".into(),
            handler_name: "h".into(),
            scope: Some("tenant".into()),
            limit_key: Some("user/7".into()),
            invocation_id_notification_idx: 1,
            result_completion_id: 2,
            ..Default::default()
        },
    );
    let uri = answering(join([call, output("x"), end()])).await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 7);
    let refused = leader.run("Plain", "h").await;
    assert!(refused.starts_with("failed RT0024 [500] cannot use scope 'tenant': scopes are not enabled"), "{refused}");
    let mut leader = Leader::with(&uri, "BIDI_STREAM", 7, HttpVersion::Http2, |options| {
        options.scopes = true;
    });
    let taken = leader.run("Plain", "h").await;
    assert!(taken.starts_with("pinned v7\nCall("), "{taken}");
}

/// Starts an endpoint that answers every request with `bytes`.
async fn answering(bytes: Bytes) -> String {
    endpoint(move |mut stream| {
        let bytes = bytes.clone();
        async move {
            stream.replay().await;
            stream.accept();
            stream.send(bytes);
            stream.finish().await;
        }
    })
    .await
}
