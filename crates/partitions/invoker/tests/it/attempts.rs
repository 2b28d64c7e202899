//! Attempts at endpoints that follow the protocol.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::support::*;
use abide_invoker::api::{Attempt, ToAttempt};
use abide_schema::HttpVersion;
use abide_service_protocol::{
    Failure, MessageType, Notification, NotificationId, NotificationResult, Outcome, RawEntry, proto,
};
use bytes::Bytes;
use expect_test::expect;
use h2::{Reason, server};
use prost::Message;
use tokio::sync::{Barrier, Notify, mpsc};
use tokio::time::timeout;

#[tokio::test]
async fn a_run_is_proposed_and_its_stored_result_is_sent() {
    let (seen, mut saw) = mpsc::channel(8);
    let uri = endpoint(move |mut stream| {
        let seen = seen.clone();
        async move {
            assert_eq!(stream.path, "/base/invoke/Object/h");
            assert_eq!(stream.headers["x-restate-service-key"], "k%2F1");
            assert_eq!(stream.headers["x-mine"], "yes");
            assert_eq!(stream.headers["accept"], "application/vnd.restate.invocation.v6");
            assert!(!stream.headers.contains_key("user-agent"));
            let (start, entries) = stream.replay().await;
            assert_eq!(stream.headers["x-restate-invocation-id"], start.debug_id);
            assert_eq!((start.known_entries, entries.len()), (1, 1));
            assert_eq!(start.key, "k/1");
            assert_eq!(start.retry_count_since_last_stored_entry, 2);
            assert_eq!(start.duration_since_last_stored_entry, 3);
            assert_eq!(start.random_seed, 42);
            assert_eq!(start.idempotency_key, None);
            assert_eq!(start.state_map[0].value, "5");
            assert!(!start.partial_state);
            assert_eq!(start.id.len(), 24);
            stream.accept();
            stream.send(join([run(1), proposal(1, "7")]));
            seen.send(stream.frame().await.unwrap()).await.unwrap();
            stream.send(join([output("8"), end()]));
            stream.finish().await;
        }
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    let attempt = leader.attempt("Object", "h");
    let handle = leader.start(attempt).await;
    let effects = leader.next().await.effects;
    let texts: Vec<_> = effects.iter().map(describe).collect();
    expect![[r#"
        [
            "pinned v6",
            "Run { completion: 1 }",
            "proposal completion 1 Value(b\"7\")",
        ]
    "#]]
    .assert_debug_eq(&texts);
    // Part of the replayed journal, so not sent again.
    handle.sender.send(notification(0, Notification::slept(9))).await.unwrap();
    let stored = Notification::run(1, Outcome::Value(Bytes::from_static(b"7")));
    handle.sender.send(notification(2, stored)).await.unwrap();
    let echoed = saw.recv().await.unwrap();
    assert_eq!(echoed.ty, MessageType::RunCompletion.code());
    expect![[r#"
        Output(Value(b"8"))
        end
    "#]]
    .assert_eq(&leader.transcript().await);
}

#[tokio::test]
async fn version_7_supports_acks_and_the_idempotency_key() {
    let uri = endpoint(|mut stream| async move {
        let (start, _) = stream.replay().await;
        assert_eq!(start.idempotency_key.as_deref(), Some("ik"));
        stream.accept();
        let awaiting = proto::AwaitingOn {
            awaiting_on: proto::Future { waiting_completions: vec![1], ..Default::default() }.encode_to_vec().into(),
            ..Default::default()
        };
        let awaiting = message(MessageType::AwaitingOn, &awaiting);
        stream.send(join([run(1), flagged(proposal(1, "7")), awaiting, run(2), proposal(2, "8")]));
        let first = stream.frame().await.unwrap();
        assert_eq!(first.ty, MessageType::ProposeRunCompletionAck.code());
        assert_eq!(first.payload, [8, 1].as_slice());
        let second = stream.frame().await.unwrap();
        assert_eq!(second.ty, MessageType::RunCompletion.code());
        let third = stream.frame().await.unwrap();
        assert_eq!(third.ty, MessageType::CommandAck.code());
        let fourth = stream.frame().await.unwrap();
        assert_eq!(fourth.ty, MessageType::Signal.code());
        stream.send(join([output(""), end()]));
        stream.finish().await;
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 7);
    let attempt = leader.attempt("Plain", "h");
    let handle = leader.start(attempt).await;
    leader.next().await;
    let value = || Outcome::Value(Bytes::from_static(b"7"));
    for message in [
        notification(2, Notification::run(1, value())),
        notification(4, Notification::run(2, value())),
        ToAttempt::CommandAck { command_index: 1 },
        notification(5, Notification::cancel()),
    ] {
        handle.sender.send(message).await.unwrap();
    }
    expect![[r#"
        Output(Value(b""))
        end
    "#]]
    .assert_eq(&leader.transcript().await);
}

#[tokio::test]
async fn a_handler_that_only_waits_suspends_when_others_need_its_slot() {
    let uri = endpoint(|mut stream| async move {
        stream.replay().await;
        stream.accept();
        if stream.path.contains("Object") {
            stream.send(join([output(""), end()]));
            return stream.finish().await;
        }
        while stream.frame().await.is_some() {}
        let suspension = proto::Suspension { waiting_signals: vec![1], ..Default::default() };
        stream.send(message(MessageType::Suspension, &suspension));
        stream.end();
    })
    .await;
    let mut leader = Leader::with(&uri, "BIDI_STREAM", 5, HttpVersion::Http2, |options| {
        options.concurrency_max = 1;
    });
    let waiting = leader.attempt("Plain", "h");
    let other = leader.attempt("Object", "h");
    let _waiting = leader.start(waiting).await;
    let slot = timeout(Duration::from_secs(10), leader.start(other)).await;
    let _other = slot.expect("the first handler suspends long before its timeout");
    assert_eq!(leader.transcript().await, "suspended on signal 1\n");
    expect![[r#"
        pinned v5
        Output(Value(b""))
        end
    "#]]
    .assert_eq(&leader.transcript().await);
}

#[tokio::test]
async fn request_response_ends_the_request_after_the_journal() {
    let uri = endpoint(|mut stream| async move {
        stream.replay().await;
        assert!(stream.frame().await.is_none());
        stream.accept();
        let suspension = proto::Suspension {
            waiting_completions: vec![1],
            waiting_signals: vec![1],
            waiting_named_signals: vec!["go".into()],
            ..Default::default()
        };
        let suspension = message(MessageType::Suspension, &suspension);
        stream.send(join([run(1), proposal(1, "7"), suspension]));
        stream.end();
    })
    .await;
    let mut leader = Leader::new(&uri, "REQUEST_RESPONSE", 6);
    expect![[r#"
        pinned v6
        Run { completion: 1 }
        proposal completion 1 Value(b"7")
        suspended on completion 1, signal 1, signal 'go'
    "#]]
    .assert_eq(&leader.run("Plain", "h").await);
}

#[tokio::test]
async fn an_inactive_stream_is_half_closed_and_can_continue() {
    let uri = endpoint(|mut stream| async move {
        stream.replay().await;
        stream.accept();
        // The service has a short inactivity timeout.
        assert!(stream.frame().await.is_none());
        stream.send(run(1));
        tokio::time::sleep(Duration::from_millis(20)).await;
        stream.send(join([proposal(1, "1"), output("2"), end()]));
        stream.end();
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    expect![[r#"
        pinned v6
        Run { completion: 1 }
        proposal completion 1 Value(b"1")
        Output(Value(b"2"))
        end
    "#]]
    .assert_eq(&leader.run("Quick", "h").await);
}

#[tokio::test]
async fn only_a_crowded_node_suspends_a_handler_at_the_start_of_a_long_sleep() {
    for (seconds, slots, is_asked) in [(3600, 1, true), (30, 1, false), (3600, 9, false)] {
        let within = if is_asked { 30 } else { 1 };
        let (closed, mut was_closed) = mpsc::channel(1);
        let uri = endpoint(move |mut stream| {
            let closed = closed.clone();
            async move {
                stream.replay().await;
                stream.accept();
                let now = abide_types::Timestamp::from_system(std::time::SystemTime::now());
                let sleep = proto::SleepCommand {
                    wake_up_time: now.plus(Duration::from_secs(seconds)).0,
                    result_completion_id: 1,
                    ..Default::default()
                };
                stream.send(message(MessageType::Sleep, &sleep));
                let frame = timeout(Duration::from_secs(within), stream.frame()).await;
                closed.send(matches!(frame, Ok(None))).await.unwrap();
            }
        })
        .await;
        let mut leader = Leader::with(&uri, "BIDI_STREAM", 6, HttpVersion::Http2, |options| {
            options.concurrency_max = slots;
        });
        let attempt = leader.attempt("Plain", "h");
        let _handle = leader.start(attempt).await;
        assert_eq!(was_closed.recv().await, Some(is_asked), "{seconds} s");
    }
}

#[tokio::test]
async fn an_inactive_endpoint_is_reset() {
    let (reset, mut was_reset) = mpsc::channel(1);
    let uri = endpoint(move |mut stream| {
        let reset = reset.clone();
        async move {
            stream.replay().await;
            stream.accept();
            reset.send(stream.reset().await).await.unwrap();
        }
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    expect![[r#"
        failed RT0001 [500] the endpoint was inactive for 100ms
    "#]]
    .assert_eq(&leader.run("Quick", "h").await);
    assert_eq!(was_reset.recv().await, Some(Reason::CANCEL));
}

#[tokio::test]
async fn a_step_that_outlasts_the_abort_timeout_can_finish() {
    // Exceeds the flow-control window, so that it can only be sent if the invoker reads it.
    const LAST_OUTPUT_BYTES: usize = 16 * 1024 * 1024;
    let failed = Arc::new(Notify::new());
    let (ended, mut has_ended) = mpsc::channel(1);
    let uri = endpoint({
        let failed = Arc::clone(&failed);
        move |mut stream| {
            let failed = Arc::clone(&failed);
            let ended = ended.clone();
            async move {
                stream.replay().await;
                assert!(stream.frame().await.is_none(), "the input has ended");
                stream.accept();
                failed.notified().await;
                let was_read = stream.send_slowly(vec![0; LAST_OUTPUT_BYTES].into()).await;
                stream.end();
                ended.send(was_read).await.unwrap();
            }
        }
    })
    .await;
    let mut leader = Leader::with(&uri, "REQUEST_RESPONSE", 6, HttpVersion::Http2, |options| {
        options.drain_timeout = Duration::from_secs(60);
    });
    expect![[r#"
        failed RT0001 [500] the endpoint was inactive for 100ms
    "#]]
    .assert_eq(&leader.run("Quick", "h").await);
    failed.notify_one();
    assert_eq!(has_ended.recv().await, Some(true));
}

#[tokio::test]
async fn the_next_attempt_resets_the_stream_of_an_unfinished_one() {
    let (reset, mut was_reset) = mpsc::channel(1);
    let uri = endpoint(move |mut stream| {
        let reset = reset.clone();
        async move {
            stream.replay().await;
            assert!(stream.frame().await.is_none(), "the input has ended");
            stream.accept();
            reset.send(stream.reset().await).await.unwrap();
        }
    })
    .await;
    let mut leader = Leader::with(&uri, "REQUEST_RESPONSE", 6, HttpVersion::Http2, |options| {
        options.drain_timeout = Duration::from_secs(60);
    });
    let first = leader.attempt("Quick", "h");
    let invocation = first.invocation;
    let _first = leader.start(first).await;
    assert!(leader.transcript().await.starts_with("failed RT0001"));
    assert!(was_reset.try_recv().is_err());
    let next = leader.attempt("Quick", "h");
    let _next = leader.start(Attempt { invocation, ..next }).await;
    assert_eq!(was_reset.recv().await, Some(Reason::CANCEL));
}

#[tokio::test]
async fn the_handler_of_a_paused_invocation_can_finish_its_step() {
    let (ended, mut has_ended) = mpsc::channel(1);
    let uri = endpoint(move |mut stream| {
        let ended = ended.clone();
        async move {
            stream.replay().await;
            stream.accept();
            stream.send(run(1));
            assert!(stream.frame().await.is_none(), "the input has ended");
            let was_read = stream.send_slowly(vec![0; 1024].into()).await;
            stream.end();
            ended.send(was_read).await.unwrap();
        }
    })
    .await;
    let mut leader = Leader::with(&uri, "BIDI_STREAM", 6, HttpVersion::Http2, |options| {
        options.drain_timeout = Duration::from_secs(60);
    });
    let attempt = leader.attempt("Plain", "h");
    let handle = leader.start(attempt).await;
    leader.next().await;
    handle.guard.disarm();
    drop(handle.sender);
    assert_eq!(has_ended.recv().await, Some(true));
    assert!(leader.effects.try_recv().is_err());
}

#[tokio::test]
async fn an_aborted_attempt_resets_its_stream_and_sends_no_effects() {
    let (reset, mut was_reset) = mpsc::channel(1);
    let uri = endpoint(move |mut stream| {
        let reset = reset.clone();
        async move {
            stream.replay().await;
            stream.accept();
            stream.send(run(1));
            reset.send(stream.reset().await).await.unwrap();
        }
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    let attempt = leader.attempt("Plain", "h");
    let handle = leader.start(attempt).await;
    leader.next().await;
    drop(handle);
    assert_eq!(was_reset.recv().await, Some(Reason::CANCEL));
    assert!(leader.effects.try_recv().is_err());
    while leader.invoker.load().slots_used > 0 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn an_endpoint_that_never_ends_its_response_is_reset_after_a_while() {
    let (reset, mut was_reset) = mpsc::channel(1);
    let uri = endpoint(move |mut stream| {
        let reset = reset.clone();
        async move {
            stream.replay().await;
            stream.accept();
            stream.send(join([output("1"), end()]));
            // The request ends immediately nevertheless.
            assert!(stream.frame().await.is_none());
            reset.send(stream.reset().await).await.unwrap();
        }
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    let transcript = leader.run("Plain", "h").await;
    assert!(transcript.ends_with("end\n"), "{transcript}");
    assert_eq!(was_reset.recv().await, Some(Reason::CANCEL));
}

#[tokio::test]
async fn calls_are_resolved_with_the_current_schema() {
    let uri = endpoint(|mut stream| async move {
        stream.replay().await;
        stream.accept();
        let call = |service: &str, handler: &str, key: &str| {
            message(
                MessageType::Call,
                &proto::CallCommand {
                    service_name: service.into(),
                    handler_name: handler.into(),
                    key: key.into(),
                    invocation_id_notification_idx: 1,
                    result_completion_id: 2,
                    ..Default::default()
                },
            )
        };
        let send = proto::OneWayCallCommand {
            service_name: "Flow".into(),
            handler_name: "run".into(),
            key: "w".into(),
            ..Default::default()
        };
        stream.send(join([
            call("Object", "shared", ""),
            flagged(message(MessageType::OneWayCall, &send)),
            call("Plain", "h", ""),
            call("Plain", "nothing", ""),
        ]));
        stream.finish().await;
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    let transcript = leader.run("Plain", "h").await;
    let short: String = transcript
        .lines()
        .map(|line| line.split(" { ").next().unwrap().to_owned() + line.split('…').nth(1).unwrap_or("") + "\n")
        .collect();
    expect![[r#"
        pinned v6
        Call(Call -> Object//shared Shared
        OneWayCall(OneWayCall -> Flow/w/run Workflow ack
        Call(Call -> Plain/h Plain
        failed RT0018 [500] the service 'Plain' exists, but the handler 'nothing' was not found, check that the handler exists in the latest registered service version. RelatedCommand
    "#]].assert_eq(&short);
}

#[tokio::test]
async fn errors_determine_the_retry() {
    let uri = endpoint(|mut stream| async move {
        let (start, _) = stream.replay().await;
        stream.accept();
        let mut error = proto::Error { code: 500, message: "boom".into(), ..Default::default() };
        match start.random_seed {
            0 => {
                error.related_command_index = Some(1);
                error.related_command_name = Some("rnd".into());
                error.related_command_type = Some(1041);
                error.stacktrace = "at".into();
                error.next_retry_delay = Some(1500);
            }
            1 => error.behavior = 1,
            2 => error.behavior = 2,
            3 => error.code = 570,
            _ => error.code = 70_000,
        }
        stream.send(message(MessageType::Error, &error));
        stream.finish().await;
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 7);
    let mut transcript = String::new();
    for seed in 0..5 {
        let mut attempt = leader.attempt("Plain", "h");
        attempt.random_seed = seed;
        let handle = leader.start(attempt).await;
        transcript += &leader.transcript().await;
        drop(handle);
    }
    expect![[r#"
        failed RT0007 [500] boom After(1.5s) RelatedCommand { index: Some(1), name: Some("rnd"), ty: Some(1041) }
        failed RT0007 [500] boom Pause
        failed RT0007 [500] boom Fail
        failed RT0016 [570] boom
        failed RT0007 [500] boom
    "#]]
    .assert_eq(&transcript);
}

#[tokio::test]
async fn large_journals_and_notifications_are_sent_completely() {
    let uri = endpoint(|mut stream| async move {
        let (start, entries) = stream.replay().await;
        assert_eq!(start.known_entries, 41);
        for (index, frame) in entries.iter().enumerate().skip(1) {
            assert_eq!(frame.payload.len(), 5000 * index, "{index}");
        }
        stream.accept();
        stream.send(run(1));
        for index in 0..200_u32 {
            let frame = stream.frame().await.unwrap();
            let signal = proto::Notification::decode(frame.payload).unwrap();
            assert_eq!(signal.id, Some(proto::notification::Id::SignalId(index)));
        }
        stream.send(join([output("1"), end()]));
        stream.finish().await;
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    let mut attempt = leader.attempt("Plain", "h");
    attempt.pinned = pinned(6);
    attempt
        .journal
        .extend((1..=40).map(|index| RawEntry { ty: MessageType::Run.code(), payload: vec![0; 5000 * index].into() }));
    let handle = leader.start(attempt).await;
    leader.next().await;
    for index in 0..200 {
        let value = NotificationResult::Value(vec![0; 10_000].into());
        let signal = Notification::signal(NotificationId::Signal(index), value);
        handle.sender.send(notification(42 + index, signal)).await.unwrap();
    }
    assert!(leader.transcript().await.ends_with("end\n"));
}

#[tokio::test]
async fn streams_share_connections_up_to_the_limit_of_the_endpoint() {
    let barrier = Arc::new(Barrier::new(10));
    let connections = Arc::new(AtomicUsize::new(0));
    let at_once = barrier.clone();
    let most = connections.clone();
    let mut builder = server::Builder::new();
    builder.max_concurrent_streams(4);
    let uri = endpoint_with(builder, move |mut stream| {
        let barrier = at_once.clone();
        let connections = most.clone();
        async move {
            stream.replay().await;
            connections.fetch_max(stream.connection + 1, Ordering::Relaxed);
            stream.accept();
            barrier.wait().await;
            stream.send(join([output("1"), end()]));
            stream.finish().await;
        }
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    // Start one after the other, so that the settings of the endpoint are known.
    let mut handles = Vec::new();
    for _ in 0..10 {
        let attempt = leader.attempt("Plain", "h");
        handles.push(leader.start(attempt).await);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    for _ in 0..10 {
        leader.transcript().await;
    }
    assert!((3..=8).contains(&connections.load(Ordering::Relaxed)));
}

#[tokio::test]
async fn state_is_read_without_a_journal_entry() {
    let uri = endpoint(|mut stream| async move {
        stream.replay().await;
        stream.accept();
        let read = proto::GetStateEphemeral { ephemeral_completion_id: 1, key: "count".into() };
        stream.send(message(MessageType::GetStateEphemeral, &read));
        if let Some(frame) = stream.frame().await {
            use proto::get_state_ephemeral_notification::Result;
            assert_eq!(frame.ty, MessageType::GetStateEphemeralNotification.code());
            let answer = proto::GetStateEphemeralNotification::decode(frame.payload).unwrap();
            assert_eq!(answer.ephemeral_completion_id, 1);
            let value = proto::Value { content: "5".into() };
            assert_eq!(answer.result, Some(Result::Value(value)));
            stream.send(join([output("read"), end()]));
        }
        stream.finish().await;
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 8);
    let attempt = leader.attempt("Object", "h");
    let handle = leader.start(attempt).await;
    let effects = leader.next().await.effects;
    let texts: Vec<_> = effects.iter().map(describe).collect();
    assert_eq!(texts, ["read 1 b\"count\""]);
    let answer = ToAttempt::StateValue { completion: 1, value: Some("5".into()) };
    handle.sender.send(answer).await.unwrap();
    expect![[r#"
        pinned v8
        Output(Value(b"read"))
        end
    "#]]
    .assert_eq(&leader.transcript().await);

    let mut older = Leader::new(&uri, "BIDI_STREAM", 7);
    let refused = older.run("Object", "h").await;
    assert!(refused.contains("unexpected message GetStateEphemeral in service protocol v7"), "{refused}");
    let refused = leader.run("Plain", "h").await;
    assert!(refused.contains("a plain service has no state"), "{refused}");
}

#[tokio::test]
async fn attempts_wait_for_a_stream_when_there_are_enough_connections() {
    let connections = Arc::new(AtomicUsize::new(0));
    let most = connections.clone();
    let mut builder = server::Builder::new();
    builder.max_concurrent_streams(1);
    let uri = endpoint_with(builder, move |mut stream| {
        most.fetch_max(stream.connection + 1, Ordering::Relaxed);
        async move {
            stream.replay().await;
            stream.accept();
            stream.send(join([output("1"), end()]));
            stream.finish().await;
        }
    })
    .await;
    let mut leader = Leader::with(&uri, "BIDI_STREAM", 6, HttpVersion::Http2, |options| {
        options.connections_max = 1;
    });
    // Afterwards, the settings of the endpoint are known.
    leader.run("Plain", "h").await;
    let mut handles = Vec::new();
    for _ in 0..20 {
        let attempt = leader.attempt("Plain", "h");
        let handle = leader.start(attempt).await;
        handle.guard.disarm();
        handles.push(handle.sender);
    }
    for _ in 0..20 {
        assert!(leader.transcript().await.ends_with("end\n"));
    }
    assert_eq!(connections.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn a_closed_connection_fails_the_attempt() {
    let uri = endpoint(|mut stream| async move {
        stream.replay().await;
        if stream.connection == 0 {
            stream.accept();
            stream.send(run(1));
            return;
        }
        stream.accept();
        stream.send(join([output("1"), end()]));
        stream.finish().await;
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    let transcript = leader.run("Plain", "h").await;
    assert!(transcript.contains("failed"), "{transcript}");
}

#[tokio::test]
async fn missing_endpoints_and_deployments_fail_the_attempt() {
    let mut leader = Leader::new("http://127.0.0.1:1/", "BIDI_STREAM", 6);
    let mut transcript = leader.run("Plain", "h").await;
    let gone = leader.schema.borrow().without_deployment(DEPLOYMENT).unwrap();
    let mut attempt = leader.attempt("Plain", "h");
    let second = leader.attempt("Plain", "h");
    leader.schema.send_replace(Arc::new(gone));
    attempt.pinned = pinned(6);
    for attempt in [attempt, second] {
        let _handle = leader.start(attempt).await;
        transcript += &leader.transcript().await;
    }
    expect![[r#"
        unreachable
        failed RT0010 [500] cannot connect to 127.0.0.1:1: Connection refused (os error 111) NotStarted not counted
        failed RT0011 [500] the invocation is bound to deployment dp_10dcWFx8PYDagweFaxtvbBC, which is no longer registered not counted
        failed RT0011 [500] no deployment has the service Plain not counted
    "#]]
    .assert_eq(&transcript);
}

#[tokio::test]
async fn a_slow_leader_receives_all_effects() {
    let uri = endpoint(|mut stream| async move {
        stream.replay().await;
        stream.accept();
        for id in 1..=5000 {
            if !stream.send_slowly(run(id)).await {
                return;
            }
        }
        stream.send(join([output("1"), end()]));
        stream.finish().await;
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    let (sender, effects) = mpsc::channel(1);
    leader.sender = sender;
    leader.effects = effects;
    let attempt = leader.attempt("Plain", "h");
    let handle = leader.start(attempt).await;
    for index in 0..100 {
        let failure = Failure::new(500, "x");
        let late = Notification::call(index, failure.into());
        handle.sender.send(notification(1 + index, late)).await.unwrap();
    }
    let mut runs = 0;
    let mut ended = false;
    while !ended {
        for effect in leader.next().await.effects {
            runs += usize::from(describe(&effect).starts_with("Run"));
            ended |= effect.is_terminal();
        }
        tokio::time::sleep(Duration::from_micros(500)).await;
    }
    assert_eq!(runs, 5000);
}
