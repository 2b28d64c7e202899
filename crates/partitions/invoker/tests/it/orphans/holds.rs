//! When a hold begins and ends, and what becomes of its orphan.

use std::time::Duration;

use abide_clock::sleep;
use abide_invoker::Abandoned;
use abide_invoker::api::{AttemptHandle, ToAttempt};
use abide_orphans::{Assignment, Origin};
use abide_schema::HttpVersion;
use abide_service_protocol::manifest;
use abide_types::{Epoch, InvocationId, PartitionId, PartitionKey};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::cluster::{DIRECT, NEW, OLD, origin, pass_seconds, simulate};
use super::words::{effects, entry};
use crate::support::{Leader, manifest_json};

fn notify(hold: &AttemptHandle, index: u32, word: &str) {
    hold.sender.try_send(ToAttempt::Notification { index, entry: entry(word), large_value: None }).unwrap();
}

#[test]
fn an_attempt_becomes_a_hold_only_for_an_orphan_of_its_own_start() {
    let with = |assignment| Origin { assignment, ..origin() };
    for (origin, expected) in [
        (with(OLD), "=1"),
        (with(NEW), "=1"),
        (with(Assignment { epoch: Epoch(3), ..OLD }), ""),
        (with(Assignment { partition: PartitionId(4), ..OLD }), ""),
        (with(Assignment { incarnation: 69, ..OLD }), ""),
        (with(Assignment { start: 1, ..OLD }), ""),
        // After a recovery, the journal can be older than an orphan.
        (with(Assignment { incarnation: 71, ..OLD }), ""),
        (with(Assignment { start: 3, ..OLD }), ""),
        (Origin { invocation: InvocationId::new(PartitionKey(1), [2; 16]), ..origin() }, ""),
    ] {
        simulate(DIRECT, move |mut cluster| async move {
            let _left = cluster.leave(origin, 2, effects("=1"));
            let mut attempt = cluster.new.attempt(NEW, "pay:1");
            attempt.may_have_orphan = true;
            let _attempt = cluster.new.leader.start(attempt).await;
            assert_eq!(cluster.new.reported().await, expected, "{origin:?}");
        });
    }
}

#[test]
fn a_handler_that_does_not_replay_is_not_held() {
    simulate(DIRECT, |mut cluster| async move {
        let mut body = manifest_json("BIDI_STREAM", 7);
        body["services"][0]["metadata"] = serde_json::json!({ "abide.replay": "false" });
        let body = body.to_string();
        let content_type = Some("application/vnd.restate.endpointmanifest.v4+json");
        let manifest = manifest::read(manifest::Response { content_type, server: None, body: body.as_bytes() });
        let registered = Leader::of_manifest(DIRECT, manifest.unwrap(), HttpVersion::Http2, |_| {});
        cluster.new.leader.schema.send_replace(registered.schema.borrow().clone());
        let _left = cluster.leave(origin(), 2, effects("=1"));
        let _hold = cluster.hold("pay:1").await;
        assert_eq!(cluster.new.reported().await, "released");
    });
}

#[test]
fn a_tail_outlasts_the_leader_that_has_read_it() {
    simulate(DIRECT, |mut cluster| async move {
        let left = cluster.leave(origin(), 3, effects("=1"));
        let hold = cluster.hold("pay:1 mail:2").await;
        hold.sender.try_send(ToAttempt::StepDown).unwrap();
        assert_eq!(cluster.new.reported().await, "=1 released");
        let _next = cluster.hold("pay:1 mail:2").await;
        left.report("=2 suspend").await;
        assert_eq!(cluster.new.reported().await, "=1 =2 released");
        assert_eq!(cluster.find().await, []);
    });
}

#[test]
fn a_kill_aborts_the_step_and_a_pause_lets_it_finish() {
    for is_killed in [false, true] {
        simulate(DIRECT, move |mut cluster| async move {
            let left = cluster.leave(origin(), 2, Vec::new());
            let AttemptHandle { guard, sender } = cluster.hold("pay:1").await;
            let aborted = guard.disarm();
            if is_killed {
                aborted.cancel();
            }
            drop(sender);
            assert_eq!(cluster.new.reported().await, "released");
            assert!(!left.is_kept());
            assert_eq!(left.aborted.is_cancelled(), is_killed);
        });
    }
}

#[test]
fn a_cancellation_ends_a_hold_but_the_result_of_a_parallel_step_does_not() {
    simulate(DIRECT, |mut cluster| async move {
        let left = cluster.leave(origin(), 3, effects("=1"));
        let hold = cluster.hold("pay:1 mail:2").await;
        notify(&hold, 3, "=1");
        assert_eq!(cluster.new.reported().await, "=1");
        notify(&hold, 4, "cancel");
        assert_eq!(cluster.new.reported().await, "released");
        assert!(left.aborted.is_cancelled());
    });
}

#[test]
fn an_orphan_that_has_missed_a_cancellation_is_aborted_after_its_results_are_read() {
    simulate(DIRECT, |mut cluster| async move {
        let left = cluster.leave(origin(), 3, effects("=1"));
        let _hold = cluster.hold("pay:1 mail:2 cancel").await;
        assert_eq!(cluster.new.reported().await, "=1 released");
        assert!(left.aborted.is_cancelled());
    });
}

#[test]
fn an_orphan_that_has_received_its_cancellation_finishes_its_compensation() {
    simulate(DIRECT, |mut cluster| async move {
        let (sender, _messages) = mpsc::channel(8);
        let aborted = CancellationToken::new();
        let handle = Some(AttemptHandle { guard: aborted.clone().drop_guard(), sender });
        let abandoned = Abandoned { origin: origin(), commands: 3, notifications: 1, unapplied: effects("=1"), handle };
        cluster.old.orphans().begin_term(OLD.partition, OLD.epoch).end(vec![abandoned], mpsc::channel(1).1);
        let _hold = cluster.hold("pay:1 cancel refund:2").await;
        assert_eq!(cluster.new.reported().await, "=1");
        assert!(!aborted.is_cancelled());
    });
}

#[test]
fn the_timeouts_of_a_hold_count_from_the_last_result() {
    simulate(DIRECT, |mut cluster| async move {
        let left = cluster.leave(origin(), 4, Vec::new());
        let mut attempt = cluster.new.attempt(NEW, "pay:1 mail:2 ship:3");
        // The two timeouts of this service add up to 150 ms.
        attempt.target.service = "Quick".to_owned();
        let _hold = cluster.hold_instead_of(attempt).await;
        for result in ["=1", "=2"] {
            sleep(Duration::from_millis(100)).await;
            left.report(result).await;
            assert_eq!(cluster.new.reported().await, result);
        }
        pass_seconds(6).await;
        assert_eq!(cluster.new.reported().await, "failed(Policy)");
        assert!(left.aborted.is_cancelled());
    });
}

#[test]
fn the_timeout_of_an_earlier_step_does_not_abort_an_orphan() {
    for (journal, expected) in [("pay:1 sleep:2", "=1 mail:3"), ("pay:1 sleep:2 =1 mail:3 slept:2", "")] {
        simulate(DIRECT, move |mut cluster| async move {
            let left = cluster.leave(origin(), 3, effects("=1 mail:3"));
            let hold = cluster.hold(journal).await;
            assert!(!left.aborted.is_cancelled(), "{journal}");
            notify(&hold, 5, "slept:2");
            assert_eq!(cluster.new.reported().await, expected);
            assert!(!left.aborted.is_cancelled(), "{journal}");
        });
    }
}

#[test]
fn a_cancellation_does_not_overtake_the_step_of_a_handler_without_a_stream() {
    simulate(DIRECT, |mut cluster| async move {
        let registered = Leader::new(DIRECT, "REQUEST_RESPONSE", 7);
        cluster.new.leader.schema.send_replace(registered.schema.borrow().clone());
        let left = cluster.leave(origin(), 3, effects("=1"));
        let _hold = cluster.hold("pay:1 mail:2 cancel").await;
        assert_eq!(cluster.new.reported().await, "=1");
        assert!(!left.aborted.is_cancelled());
    });
}
