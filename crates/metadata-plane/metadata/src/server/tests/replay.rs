//! A server that replaces its directory has no vote until it has received the log again.

use std::time::Duration;

use abide_clock::sleep;
use abide_types::NodeId;
use openraft::RaftLogReader as _;

use super::calls::Caller;
use super::disk::DiskCopy;
use super::machine::{Machine, SETTLE_TIME, simulate, three, until};
use crate::JoinError;

/// Stops the server, and gives it an empty directory that replaces the present one.
async fn replace_directory(machine: &mut Machine) {
    machine.server().shutdown().await;
    machine.options.former_directory = Some(machine.store().identity().directory);
    machine.options.request_timeout = Duration::from_millis(100);
    machine.disk.restore(DiskCopy::default());
}

/// The founder of a cluster with a new directory. It has received only the first entries, which make it the only voter.
async fn replaying_founder() -> Machine {
    let [mut founder, second, _third] = three().await;
    replace_directory(&mut founder).await;
    founder.network.block(|call| call.to == "n1" && call.is_raft());
    founder.start().await;
    founder.join().await;
    let first_entries = second.store().log.try_get_log_entries(..3).await.unwrap();
    Caller::of(&founder).await.append(second.holdings().term, None, &first_entries).await.unwrap();
    until("the first membership", || founder.server().status().voters == [NodeId(1)]).await;
    founder
}

#[test]
fn nothing_starts_an_election_during_the_replay() {
    simulate(async {
        let mut founder = replaying_founder().await;
        let term = founder.holdings().term;
        founder.restart().await;
        sleep(SETTLE_TIME).await;
        founder.server().trigger_election().await;
        sleep(founder.options.heartbeat_interval).await;
        assert_eq!(founder.holdings().term, term);

        founder.network.heal();
        until("three voters", || founder.has_three_voters()).await;
    });
}

#[test]
fn a_recovery_ends_the_replay() {
    simulate(async {
        let mut founder = replaying_founder().await;
        founder.recover().await;
        assert!(founder.server().is_leader());
    });
}

#[test]
fn a_new_directory_is_registered_only_after_its_node_has_lost_its_vote() {
    simulate(async {
        let [leader, mut second, old] = three().await;
        second.stop().await;
        let mut new = Machine::new(old.name, &old.network);
        new.options.addresses = vec![leader.name.into()];
        new.options.former_directory = Some(old.store().identity().directory);
        new.start().await;
        // The old process keeps the address. The leader can commit, but only with the vote that it must remove.
        old.network.servers.lock().insert(old.name, old.server().routes());
        let _join = new.begin_join();
        sleep(SETTLE_TIME).await;
        assert_eq!(new.holdings().node, None);

        old.stop().await;
        second.start().await;
        until("the registration", || new.holdings().node == Some(NodeId(3))).await;
        assert!(!leader.holdings().voters.contains(&NodeId(3)));
    });
}

#[test]
fn a_new_directory_replaces_only_the_directory_that_it_names() {
    simulate(async {
        let [.., mut machine] = three().await;
        replace_directory(&mut machine).await;
        machine.options.former_directory = Some(7);
        machine.start().await;
        assert!(matches!(machine.server().join().await, Err(JoinError::NameTaken { .. })));
    });
}
