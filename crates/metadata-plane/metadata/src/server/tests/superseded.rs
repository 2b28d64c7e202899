//! A server sets its store aside only if its own cluster was recovered without it.

use std::path::Path;

use abide_clock::sleep;
use abide_rpc::proto::metadata as pb;
use abide_types::NodeId;

use super::calls::Caller;
use super::machine::{Machine, SETTLE_TIME, simulate, survivor, three, until};
use super::store::DIRECTORY;
use crate::{Disk as _, ServerFailure};

#[test]
fn a_superseded_server_ignores_its_own_order_and_keeps_each_old_store() {
    simulate(async {
        let mut machine = survivor().await;
        let aside = format!("{DIRECTORY}.superseded-{:016x}", machine.fingerprint());
        machine.disk.open(Path::new(&aside), 0).unwrap();
        machine.order_recovery().await;
        Caller::of(&machine).await.supersede().await;
        machine.restart().await;
        assert_eq!(machine.holdings().node, None);
        assert!(machine.disk.exists(Path::new(&format!("{aside}-2"))));
    });
}

#[test]
fn a_member_of_the_recovered_cluster_keeps_its_store() {
    simulate(async {
        let mut machine = survivor().await;
        let fingerprint = machine.fingerprint();
        machine.stop().await;
        let store = machine.store();
        let mut identity = store.identity();
        identity.successor = Some(pb::RecoveredCluster { fingerprint, former: vec![7], addresses: Vec::new() });
        store.database.save_identity(&identity).await.unwrap();
        machine.start().await;
        assert_eq!(machine.fingerprint(), fingerprint);
    });
}

#[test]
fn a_server_that_has_rejoined_can_be_the_survivor_of_the_next_recovery() {
    simulate(async {
        let mut first = survivor().await;
        let mut second = Machine::new("n4", &first.network).found().await;
        first.recover().await;
        Caller::of(&second).await.supersede().await;
        second.options.addresses.push(first.name.into());
        second.restart().await;
        second.join().await;
        first.stop().await;
        let fingerprint = second.order_recovery().await;
        second.restart().await;
        assert_eq!(second.fingerprint(), fingerprint);
    });
}

#[test]
fn recoveries_and_removals_in_another_cluster_do_not_affect_a_server() {
    simulate(async {
        let mut machine = survivor().await;
        let fingerprint = machine.fingerprint();
        let mut foreign = Machine::new("foreign", &machine.network).found().await;
        foreign.recover().await;
        let caller = Caller::of(&foreign).await;
        for name in ["second", "third"] {
            let node = caller.register(name).await;
            caller.remove(node).await.unwrap();
        }
        assert!(foreign.server().nodes().is_removed(machine.holdings().node.unwrap()));

        machine.options.addresses.push(foreign.name.into());
        machine.restart().await;
        sleep(SETTLE_TIME).await;
        assert_eq!(machine.fingerprint(), fingerprint);
        assert_eq!(machine.failure(), None);
        assert_eq!(machine.server().conflicts().foreign_addresses, [foreign.name]);
    });
}

/// A stopped server, and the server that has recovered their cluster without it. Neither has configured addresses.
async fn lost_and_recovered() -> [Machine; 2] {
    let [mut lost, second, mut recovered] = three().await;
    lost.stop().await;
    second.stop().await;
    lost.options.addresses.clear();
    recovered.options.addresses.clear();
    recovered.recover().await;
    [lost, recovered]
}

#[test]
fn a_start_asks_the_known_servers_about_a_recovery_without_configured_addresses() {
    simulate(async {
        let [mut lost, _recovered] = lost_and_recovered().await;
        lost.start().await;
        assert_eq!(lost.holdings().node, None);
    });
}

#[test]
fn a_lost_server_learns_of_the_recovery_after_its_node_was_removed() {
    simulate(async {
        let [mut lost, mut recovered] = lost_and_recovered().await;
        Caller::of(&recovered).await.remove(NodeId(1)).await.unwrap();
        sleep(SETTLE_TIME).await;
        assert!(recovered.server().nodes().is_removed(NodeId(1)));
        // A further recovery must keep the address.
        recovered.recover().await;
        lost.network.block(|call| call.from == "n1");
        lost.start().await;
        until("the failure", || matches!(lost.failure(), Some(ServerFailure::Superseded(_)))).await;
    });
}
