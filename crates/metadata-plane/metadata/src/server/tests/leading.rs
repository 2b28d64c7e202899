//! A leader answers only what a majority has confirmed.

use abide_types::NodeId;

use super::calls::Caller;
use super::disk::Fault;
use super::machine::{SETTLE_TIME, simulate, three};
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
