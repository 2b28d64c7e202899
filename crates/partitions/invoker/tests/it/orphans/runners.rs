//! What a runner keeps of an attempt, and how a leader reads that through the holder of a tunnel.

use std::time::Duration;

use abide_clock::{sleep, timeout};
use abide_dial_in::{AttemptTimeouts, ORIGIN, Opened};
use abide_invoker::api::AttemptHandle;
use abide_orphans::{CHUNK_BYTES_MAX, Chunk, Order, Origin, Verb};
use abide_service_protocol::{MessageType, RawEntry, proto};
use h2::Reason;
use http::Request;

use super::cluster::{Cluster, DIRECT, MOMENT, OLD, RUNNERS, has_request_ended, origin, pass_seconds, simulate};
use super::words::{entry, frame, frames};
use crate::support::{Leader, Stream, message};

/// Opens the stream of an attempt without an invoker, so that dropping it is the crash of a leader. The handler sends
/// `words`, and runs until its runner has named it.
async fn open(cluster: &mut Cluster, origin: Origin, words: &str) -> (Opened, Stream) {
    let (request, mut handler) = open_unnamed(cluster, origin).await;
    handler.send(frames(words));
    pass_seconds(1).await;
    (request, handler)
}

async fn open_unnamed(cluster: &mut Cluster, origin: Origin) -> (Opened, Stream) {
    let head = Request::post("http://localhost/invoke/Plain/h").header(ORIGIN, origin.to_string());
    let mut head = head.header("content-type", "application/vnd.restate.invocation.v7").body(()).unwrap();
    let minute = Duration::from_secs(60);
    AttemptTimeouts { inactivity: minute, step_max: 2 * minute, request_limit: None }.put(head.headers_mut());
    let mut request = cluster.old.slot().await.open(head).unwrap();
    send(&mut request, "input").await;
    (request, cluster.handler().await)
}

async fn send(opened: &mut Opened, words: &str) {
    for word in words.split(' ') {
        opened.request.send_data(frame(&entry(word)), false).unwrap();
    }
    sleep(MOMENT).await;
}

/// Starts an attempt with the invoker of the old leader.
async fn start(cluster: &mut Cluster) -> (AttemptHandle, Stream) {
    let mut attempt = cluster.old.attempt(OLD, "");
    attempt.runner = Some(cluster.old.slot().await);
    let handle = cluster.old.leader.start(attempt).await;
    (handle, cluster.handler().await)
}

async fn order(cluster: &Cluster, verb: Verb) -> Chunk {
    let order = Order { origin: origin().to_string(), verb: verb.into(), offset: 0 };
    cluster.old.holder.pass("app", &order).await.unwrap()
}

async fn is_reset(handler: &mut Stream) -> bool {
    timeout(MOMENT, handler.reset()).await.is_ok()
}

#[test]
fn a_runner_drops_a_result_only_after_its_confirmation() {
    simulate(RUNNERS, |mut cluster| async move {
        cluster.start_runner().await;
        let (mut request, _handler) = open(&mut cluster, origin(), "sleep:1 pay:2 =2 mail:3 =3 ship:4 =4").await;
        for (received, commands, tail) in [
            ("ack:1 slept:1 cancel", 1, "sleep:1 pay:2 =2 mail:3 =3 ship:4 =4"),
            ("=2", 3, "mail:3 =3 ship:4 =4"),
            ("=3", 4, "ship:4 =4"),
        ] {
            send(&mut request, received).await;
            let chunk = order(&cluster, Verb::Read).await;
            assert_eq!((chunk.commands, chunk.data), (commands, frames(tail)), "after '{received}'");
        }
    });
}

#[test]
fn a_hold_continues_at_the_beginning_of_a_tail_that_was_trimmed_between_two_reads() {
    for (committed, confirmed) in [("", "=1"), ("mail:2 =2", "=1 =2")] {
        simulate(RUNNERS, move |mut cluster| async move {
            cluster.start_runner().await;
            let (mut request, mut handler) = open(&mut cluster, origin(), "pay:1").await;
            let result = Some(proto::propose_run_completion::Result::Value(vec![7; CHUNK_BYTES_MAX].into()));
            let large = proto::ProposeRunCompletion { result_completion_id: 1, result };
            handler.send(message(MessageType::ProposeRunCompletion, &large));
            handler.send(frames(&format!("{committed} ship:3")));
            sleep(MOMENT).await;
            let stalled = cluster.new.stall();
            let _hold = cluster.hold(&format!("pay:1 =1 {committed}")).await;
            send(&mut request, confirmed).await;
            drop(stalled);
            assert_eq!(cluster.new.reported().await, "ship:3");
            handler.send(frames("=3"));
            assert_eq!(cluster.new.reported().await, "=3");
        });
    }
}

#[test]
fn steps_that_have_just_begun_outlast_a_crash_and_an_outage() {
    simulate(RUNNERS, |mut cluster| async move {
        cluster.start_runner().await;
        let (request, mut handler) = open_unnamed(&mut cluster, origin()).await;
        handler.send(frames("awaits pay:1 mail:2"));
        sleep(MOMENT).await;
        drop(request);
        for result in ["=1", "=2"] {
            assert!(!has_request_ended(&mut handler).await);
            handler.send(frames(result));
        }
        assert!(has_request_ended(&mut handler).await);
        handler.end();
        pass_seconds(90).await;
        // The holder must not ask this runner, although it has the newest tunnel.
        cluster.start_runner().await;
        let _hold = cluster.hold("pay:1").await;
        assert_eq!(cluster.new.reported().await, "mail:2 =1 =2 released");
    });
}

#[test]
fn a_result_that_was_sent_stays_until_a_leader_has_it() {
    simulate(RUNNERS, |mut cluster| async move {
        cluster.start_runner().await;
        let (_request, mut handler) = open(&mut cluster, origin(), "pay:1 read =1 suspend").await;
        handler.end();
        pass_seconds(20).await;
        let _hold = cluster.hold("pay:1").await;
        assert_eq!(cluster.new.reported().await, "=1 released");
        assert_eq!(cluster.find().await, []);
    });
}

#[test]
fn a_stopping_runner_waits_for_the_next_leader() {
    simulate(RUNNERS, |mut cluster| async move {
        let stop = cluster.start_runner().await;
        let (request, mut handler) = open(&mut cluster, origin(), "pay:1").await;
        drop(request);
        stop.cancel();
        sleep(MOMENT).await;
        handler.send(frames("=1 suspend"));
        handler.finish().await;
        pass_seconds(2).await;
        let _hold = cluster.hold("pay:1").await;
        assert_eq!(cluster.new.reported().await, "=1 released");
    });
}

#[test]
fn a_stopping_runner_passes_the_rest_of_a_result_that_it_has_begun() {
    simulate(RUNNERS, |mut cluster| async move {
        let stop = cluster.start_runner().await;
        let (mut opened, mut handler) = open(&mut cluster, origin(), "pay:1 =1").await;
        assert_eq!(handler.frame().await.unwrap().ty, MessageType::Input.code());
        let mut result = frame(&entry("=1"));
        opened.request.send_data(result.split_to(10), false).unwrap();
        sleep(MOMENT).await;
        stop.cancel();
        sleep(MOMENT).await;
        opened.request.send_data(result, false).unwrap();
        assert_eq!(handler.frame().await.unwrap().payload, entry("=1").payload);
    });
}

#[test]
fn a_released_orphan_finishes_its_step_but_offers_no_result() {
    simulate(RUNNERS, |mut cluster| async move {
        cluster.start_runner().await;
        let (request, mut handler) = open(&mut cluster, origin(), "pay:1 mail:2 =1").await;
        drop(request);
        order(&cluster, Verb::Release).await;
        assert!(!is_reset(&mut handler).await);
        assert_eq!(order(&cluster, Verb::Read).await, Chunk::default());
        order(&cluster, Verb::Abort).await;
        assert!(is_reset(&mut handler).await);
    });
}

#[test]
fn a_killed_attempt_leaves_no_orphan() {
    simulate(RUNNERS, |mut cluster| async move {
        cluster.start_runner().await;
        let (attempt, mut handler) = start(&mut cluster).await;
        handler.send(frames("pay:1 mail:2 =1"));
        pass_seconds(1).await;
        assert_eq!(cluster.find().await[0].origin, origin());
        drop(attempt);
        assert!(is_reset(&mut handler).await);
        pass_seconds(1).await;
        assert_eq!(cluster.find().await, []);
    });
}

#[test]
fn a_runner_offers_only_the_attempts_of_its_own_deployment() {
    simulate(RUNNERS, |mut cluster| async move {
        cluster.start_runner().await;
        let _open = open(&mut cluster, origin(), "pay:1 =1").await;
        for (uri, expected) in [(DIRECT, 0), ("connect://other", 0), (RUNNERS, 1)] {
            let registered = Leader::new(uri, "BIDI_STREAM", 7);
            cluster.old.leader.schema.send_replace(registered.schema.borrow().clone());
            assert_eq!(cluster.find().await.len(), expected, "{uri}");
        }
    });
}

#[test]
fn nothing_follows_an_unreadable_result() {
    simulate(RUNNERS, |mut cluster| async move {
        cluster.start_runner().await;
        let (_request, mut handler) = open(&mut cluster, origin(), "pay:1").await;
        handler.send(frame(&RawEntry { ty: MessageType::ProposeRunCompletion.code(), payload: vec![0xff].into() }));
        handler.send(frames("mail:2"));
        let _hold = cluster.hold("").await;
        assert_eq!(cluster.new.reported().await, "pin pay:1 released");
    });
}

#[test]
fn an_attempt_whose_tunnel_breaks_reports_each_entry_once() {
    simulate(RUNNERS, |mut cluster| async move {
        cluster.start_runner().await;
        let (_attempt, mut handler) = start(&mut cluster).await;
        // The attempt reads the second step together with the failure of its stream.
        let stalled = cluster.old.stall();
        for words in ["pay:1 =1", "mail:2"] {
            handler.send(frames(words));
            pass_seconds(1).await;
        }
        cluster.cut_tunnels();
        pass_seconds(1).await;
        drop(stalled);
        handler.send(frames("=2 suspend"));
        assert_eq!(cluster.old.reported().await, "pin pay:1 =1 mail:2 =2 released");
    });
}

#[test]
fn an_attempt_whose_stream_breaks_does_not_continue_with_the_tail_of_another() {
    simulate(RUNNERS, |mut cluster| async move {
        cluster.start_runner().await;
        let _earlier = open(&mut cluster, Origin { attempt: 4, ..origin() }, "refund:1 =1").await;
        let (_attempt, mut handler) = start(&mut cluster).await;
        handler.send(frames("pay:1"));
        assert_eq!(cluster.old.reported().await, "pin pay:1");
        handler.abort(Reason::INTERNAL_ERROR);
        assert_eq!(cluster.old.reported().await, "failed(Policy)");
    });
}

#[test]
fn a_hold_follows_its_runner_from_node_to_node() {
    simulate(RUNNERS, |mut cluster| async move {
        cluster.start_runner().await;
        let (request, mut handler) = open(&mut cluster, origin(), "pay:1").await;
        drop(request);
        let _hold = cluster.hold("pay:1").await;
        cluster.direct_runners_to(None);
        cluster.old.holder.drain();
        pass_seconds(1).await;
        cluster.direct_runners_to(Some(&cluster.new));
        pass_seconds(3).await;

        // A runner connects again within the pause that a hold makes before it looks for it.
        cluster.cut_tunnels();
        pass_seconds(1).await;
        handler.send(frames("=1"));
        assert_eq!(cluster.new.reported().await, "=1");
    });
}

#[test]
fn the_end_of_a_hold_leaves_the_tail_of_the_next_attempt() {
    simulate(RUNNERS, |mut cluster| async move {
        cluster.start_runner().await;
        let (_request, mut handler) = open(&mut cluster, Origin { attempt: 4, ..origin() }, "pay:1").await;
        let _hold = cluster.hold("pay:1").await;
        let _next = open(&mut cluster, origin(), "pay:1 =1").await;
        handler.send(frames("suspend"));
        assert_eq!(cluster.new.reported().await, "released");
        assert_eq!(order(&cluster, Verb::Read).await.data, frames("pay:1 =1"));
    });
}

#[test]
fn a_stopping_node_leaves_a_running_step_only_to_a_runner_at_another_node() {
    simulate(RUNNERS, |mut cluster| async move {
        cluster.start_runner().await;
        let _open = open(&mut cluster, origin(), "pay:1").await;
        let left = cluster.leave(origin(), 2, Vec::new());
        assert!(cluster.old.orphans().is_needed(&[]).await);
        cluster.direct_runners_to(Some(&cluster.new));
        cluster.old.holder.drain();
        pass_seconds(1).await;
        assert!(!cluster.old.orphans().is_needed(&[]).await);
        left.report("=1 suspend").await;
        assert!(cluster.old.orphans().is_needed(&[]).await);
    });
}

#[test]
fn a_stopping_node_is_needed_for_each_orphan_that_no_runner_offers() {
    simulate(RUNNERS, |mut cluster| async move {
        cluster.start_runner().await;
        let _open = open(&mut cluster, origin(), "pay:1").await;
        let _offered = cluster.leave(origin(), 2, Vec::new());
        cluster.direct_runners_to(Some(&cluster.new));
        cluster.old.holder.drain();
        pass_seconds(1).await;
        let _other = cluster.leave(Origin { attempt: 6, ..origin() }, 2, Vec::new());
        assert!(cluster.old.orphans().is_needed(&[]).await);
    });
}

#[test]
fn a_stopping_runner_counts_the_cancellation_that_it_passes() {
    simulate(RUNNERS, |mut cluster| async move {
        let stop = cluster.start_runner().await;
        let (mut request, _handler) = open(&mut cluster, origin(), "pay:1").await;
        stop.cancel();
        sleep(MOMENT).await;
        send(&mut request, "cancel").await;
        assert_eq!(order(&cluster, Verb::Read).await.notifications, 1);
    });
}

#[test]
fn the_timeouts_of_a_runners_orphan_count_from_its_last_result() {
    simulate(RUNNERS, |mut cluster| async move {
        cluster.start_runner().await;
        let (request, mut handler) = open(&mut cluster, origin(), "pay:1 mail:2").await;
        drop(request);
        pass_seconds(50).await;
        handler.send(frames("=1"));
        pass_seconds(50).await;
        assert!(!has_request_ended(&mut handler).await);
        pass_seconds(60).await;
        assert!(!is_reset(&mut handler).await);
        pass_seconds(20).await;
        assert!(is_reset(&mut handler).await);
    });
}
