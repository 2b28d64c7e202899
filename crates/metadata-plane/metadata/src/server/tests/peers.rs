//! A server rejects calls that are meant for another server, incomplete, or in conflict with its history.

use abide_rpc::proto::metadata as pb;
use abide_types::NodeId;
use tonic::Code;

use super::calls::{CLIENT_CALLS, Caller, NO_CALLS, RAFT_CALLS, snapshot_part};
use super::machine::{simulate, survivor, three};
use super::store::{Store, log_id, put};
use crate::ServerFailure;

#[test]
fn each_call_needs_the_fingerprint_of_the_cluster() {
    simulate(async {
        let machine = survivor().await;
        let mut caller = Caller::of(&machine).await;
        assert_eq!(caller.answered_raft_calls().await, RAFT_CALLS);
        assert_eq!(caller.answered_client_calls().await, CLIENT_CALLS);
        assert_eq!(caller.announce(pb::Marks::default()).await, Ok(()));
        assert_eq!(caller.remove(NodeId(9)).await, Ok(()));

        // A new node does not know the fingerprint before it has joined.
        for (fingerprint, answered) in [(7, vec![]), (0, vec!["join"])] {
            caller.fingerprint = fingerprint;
            assert_eq!(caller.answered_raft_calls().await, NO_CALLS);
            assert_eq!(caller.answered_client_calls().await, answered);
            assert_eq!(caller.announce(pb::Marks::default()).await, Err(Code::FailedPrecondition));
            assert_eq!(caller.remove(NodeId(9)).await, Err(Code::FailedPrecondition));
        }
    });
}

#[test]
fn a_server_does_not_answer_for_the_former_owner_of_its_address() {
    simulate(async {
        let [.., machine] = three().await;
        let calls = std::mem::take(&mut *machine.network.calls.lock());
        let received = calls.iter().find(|call| call.is_raft() && call.to == "n3").unwrap();
        assert_eq!(received.target, Some(3));

        let mut caller = Caller::of(&machine).await;
        caller.target = NodeId(1);
        assert_eq!(caller.answered_raft_calls().await, NO_CALLS);
    });
}

#[test]
fn only_a_complete_and_valid_snapshot_is_installed() {
    simulate(async {
        let machine = survivor().await;
        let caller = Caller::of(&machine).await;
        let mut leader = Store::empty();
        leader.install(machine.store().snapshot().await).await.unwrap();
        leader.apply(put(log_id(5, 100), "a")).await.unwrap();
        let whole = snapshot_part(5, &leader.snapshot().await);

        // An image that ends between two documents can be decoded.
        let short = pb::SnapshotPart { data: whole.data.slice(..0), ..whole.clone() };
        assert_eq!(caller.snapshot(short).await, Err(Code::DataLoss));
        let damaged = pb::SnapshotPart { data: vec![0xff; whole.data.len()].into(), ..whole.clone() };
        assert_eq!(caller.snapshot(damaged).await, Err(Code::InvalidArgument));
        assert_eq!(caller.snapshot(whole).await, Ok(()));
        assert_eq!(machine.store().state().version_of("a"), 100);
        assert_eq!(machine.store().state().membership.voter_ids().count(), 3);
    });
}

#[test]
fn a_server_stops_before_a_leader_replaces_its_last_applied_entry() {
    simulate(async {
        for sends_the_entry in [true, false] {
            let machine = survivor().await;
            let caller = Caller::of(&machine).await;
            let applied = machine.last_entry();
            let other = log_id(5, applied.index);
            let result = if sends_the_entry {
                let previous = log_id(applied.leader_id.term, applied.index - 1);
                caller.append(5, Some(previous), &[put(other, "a")]).await
            } else {
                caller.append(5, Some(other), &[]).await
            };
            assert_eq!(result, Err(Code::DataLoss));
            assert_eq!(machine.failure(), Some(ServerFailure::Diverged { node: NodeId(2) }));
            assert_eq!(machine.last_entry(), applied);
        }
    });
}

#[test]
fn neither_new_entries_nor_those_of_a_former_leader_stop_a_server() {
    simulate(async {
        let machine = survivor().await;
        let caller = Caller::of(&machine).await;
        let applied = machine.last_entry();
        let next = log_id(6, applied.index + 1);
        caller.append(6, Some(applied), &[put(next, "a")]).await.unwrap();
        caller.append(5, Some(log_id(5, applied.index)), &[]).await.unwrap();
        assert_eq!(machine.failure(), None);
        assert_eq!(machine.last_entry(), next);
    });
}
