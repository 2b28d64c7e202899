//! A leader answers only what a majority has confirmed.

use abide_clock::sleep;
use abide_types::NodeId;

use super::calls::Caller;
use super::disk::Fault;
use super::machine::{SETTLE_TIME, simulate, three, until};
use crate::{CommitError, Txn};

#[test]
fn a_leader_stops_answering_reads_as_soon_as_it_is_cut_off() {
    simulate(async {
        let [leader, ..] = three().await;
        let client = Caller::of(&leader).await;
        assert!(client.can_read().await);
        leader.network.block(|call| call.from == "n1" || call.to == "n1");
        assert!(!client.can_read().await);
    });
}

#[test]
fn the_outcome_of_a_commit_is_unknown_until_a_majority_has_synced_it() {
    simulate(async {
        let [leader, second, third] = three().await;
        let commit = || leader.server().commit_as_leader(Txn::new().put("a", "{}"));
        second.disk.set_fault(Fault::SlowSyncs(SETTLE_TIME));
        commit().await.unwrap();
        third.disk.set_fault(Fault::SlowSyncs(SETTLE_TIME));
        let outcome = commit().await;
        assert!(matches!(outcome, Err(CommitError::Unknown { .. })), "{outcome:?}");
    });
}

#[test]
fn nodes_that_register_together_get_different_ids() {
    simulate(async {
        let [leader, ..] = three().await;
        let client = Caller::of(&leader).await;
        let mut nodes = futures::future::join_all(["a", "b"].map(|name| client.register(name))).await;
        nodes.sort();
        assert_eq!(nodes, [NodeId(4), NodeId(5)]);
    });
}

#[test]
fn a_deposed_leader_that_reaches_its_followers_commits_nothing() {
    simulate(async {
        let [deposed, second, third] = three().await;
        deposed.network.block(|call| call.from == "n1" || call.to == "n1");
        until("a new leader", || second.server().is_leader() || third.server().is_leader()).await;
        // Only the replies to its own calls can tell it about its successor.
        deposed.network.block(|call| call.to == "n1");
        sleep(SETTLE_TIME).await;
        deposed.server().commit_as_leader(Txn::new().put("a", "{}")).await.unwrap_err();
    });
}

#[test]
fn a_follower_does_not_apply_an_entry_that_only_it_has_synced() {
    simulate(async {
        let [leader, second, third] = three().await;
        for machine in [&leader, &third] {
            machine.disk.set_fault(Fault::SlowSyncs(SETTLE_TIME));
        }
        leader.server().commit_as_leader(Txn::new().put("a", "{}")).await.unwrap_err();
        assert_eq!(second.server().view().raw("a"), None);
    });
}

#[test]
fn a_server_without_a_committed_entry_is_not_elected() {
    simulate(async {
        let [leader, _second, behind] = three().await;
        let term = behind.holdings().term;
        leader.network.block(|call| call.to == "n3");
        leader.server().commit_as_leader(Txn::new().put("a", "{}")).await.unwrap();
        leader.stop().await;
        // The second server can vote, but cannot ask for votes.
        leader.network.block(|call| call.from == "n2" && call.is_raft());
        sleep(SETTLE_TIME).await;
        assert_eq!(behind.holdings().term, term);
    });
}
