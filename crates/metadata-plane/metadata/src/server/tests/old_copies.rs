//! A server whose directory has gone back in time neither votes nor serves.

use std::time::Duration;

use abide_clock::sleep;
use abide_rpc::proto::metadata as pb;
use abide_rpc::proto::metadata::marks::Memory;
use abide_types::NodeId;
use tokio::task::JoinHandle;

use super::calls::{Caller, NO_CALLS};
use super::disk::Fault;
use super::machine::{Machine, SETTLE_TIME, simulate, survivor, three, until};
use crate::ServerFailure;

/// Stops the server, and replaces its disk with a copy that is a few seconds old.
async fn go_back_in_time(machine: &Machine) {
    let copy = machine.disk.copy();
    sleep(SETTLE_TIME).await;
    machine.stop().await;
    machine.disk.restore(copy);
}

/// Starts and registers a server while no marks can be exchanged. Returns its join, which waits for the leader's log.
async fn register_without_marks(machine: &mut Machine, leader: &Machine) -> JoinHandle<()> {
    machine.network.block(|call| call.path.ends_with("Identify"));
    machine.options.request_timeout = Duration::from_secs(1);
    let before = leader.server().nodes().version;
    machine.start().await;
    let join = machine.begin_join();
    until("the registration", || leader.server().nodes().version > before).await;
    sleep(Duration::from_millis(50)).await;
    join
}

#[test]
fn an_outdated_server_is_silent_and_keeps_its_data_until_the_others_have_a_majority() {
    simulate(async {
        let [mut outdated, _witness, mut third] = three().await;
        let term = outdated.holdings().term;
        go_back_in_time(&outdated).await;
        third.stop().await;
        outdated.network.calls.lock().clear();
        outdated.start().await;
        sleep(SETTLE_TIME).await;

        let caller = Caller::of(&outdated).await;
        assert_eq!(caller.answered_raft_calls().await, NO_CALLS);
        assert_eq!(caller.answered_client_calls().await, NO_CALLS);
        assert!(!outdated.network.calls.lock().iter().any(|call| call.from == "n1" && call.is_raft()));
        assert!(outdated.holdings().is_outdated);
        assert_eq!(outdated.holdings().term, term);
        assert!(!outdated.server().is_leader());
        assert_eq!(outdated.failure(), None);

        third.start().await;
        until("the failure", || matches!(outdated.failure(), Some(ServerFailure::Outdated { .. }))).await;
    });
}

#[test]
fn an_outdated_server_does_not_register() {
    simulate(async {
        let [leader, _second, mut outdated] = three().await;
        go_back_in_time(&outdated).await;
        let before = leader.server().nodes();
        outdated.start().await;
        let join = outdated.begin_join();
        sleep(SETTLE_TIME).await;
        assert!(!join.is_finished());
        assert_eq!(leader.server().nodes(), before);
    });
}

#[test]
fn a_server_does_not_serve_if_it_learns_after_its_registration_that_it_is_outdated() {
    simulate(async {
        let [leader, _second, mut outdated] = three().await;
        go_back_in_time(&outdated).await;
        let join = register_without_marks(&mut outdated, &leader).await;
        // Without reads, the server cannot see the majority of the others, so it does not fail yet.
        leader.network.block(|call| call.path.ends_with("Read"));
        sleep(SETTLE_TIME).await;
        assert!(outdated.holdings().is_outdated);
        assert!(!join.is_finished());
    });
}

#[test]
fn a_server_does_not_serve_if_it_fails_after_its_registration() {
    simulate(async {
        for fails in [false, true] {
            let [leader, _second, mut machine] = three().await;
            machine.stop().await;
            let join = register_without_marks(&mut machine, &leader).await;
            if fails {
                Caller::of(&machine).await.supersede().await;
            }
            sleep(SETTLE_TIME).await;
            assert_eq!(join.is_finished(), !fails);
        }
    });
}

#[test]
fn a_power_failure_during_a_slow_sync_is_not_taken_for_an_old_copy() {
    simulate(async {
        let [.., mut machine] = three().await;
        machine.disk.set_fault(Fault::SlowSyncs(2 * SETTLE_TIME));
        sleep(SETTLE_TIME).await;
        machine.stop().await;
        machine.disk.cut_power();
        machine.start().await;
        let join = machine.begin_join();
        until("the join or a failure", || join.is_finished() || machine.failure().is_some()).await;
        assert_eq!(machine.failure(), None);
        join.await.unwrap();
    });
}

#[test]
fn a_server_stops_following_a_peer_that_has_continued_from_an_old_copy() {
    simulate(async {
        let machine = survivor().await;
        let caller = Caller::of(&machine).await;
        caller.announce(pb::Marks { memory: Memory::Diverged.into(), ..Default::default() }).await.unwrap();
        assert_eq!(machine.failure(), Some(ServerFailure::Diverged { node: NodeId(2) }));
        assert_eq!(caller.answered_raft_calls().await, NO_CALLS);
    });
}

#[test]
fn an_old_copy_is_detected_although_all_servers_have_restarted() {
    simulate(async {
        let [mut first, mut second, mut outdated] = three().await;
        sleep(SETTLE_TIME).await;
        outdated.restart().await;
        outdated.join().await;
        go_back_in_time(&outdated).await;
        first.restart().await;
        second.restart().await;
        outdated.start().await;
        until("the comparison of the marks", || outdated.holdings().is_outdated).await;
    });
}
