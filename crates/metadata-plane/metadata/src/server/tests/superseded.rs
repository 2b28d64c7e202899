//! A server sets its store aside only if its own cluster was recovered without it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use abide_clock::sleep;
use abide_rpc::proto::metadata as pb;
use abide_types::{NodeId, Relation};
use bytes::{BufMut as _, Bytes};
use http::HeaderMap;
use prost::Message as _;
use tonic::Code;
use tonic::service::Routes;

use super::calls::Caller;
use super::machine::{Machine, SETTLE_TIME, simulate, survivor, three, until};
use super::store::DIRECTORY;
use crate::transport::FINGERPRINT_HEADER;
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
        identity.successor = Some(pb::RecoveredCluster { fingerprint, former: vec![7], ..Default::default() });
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
        assert_eq!(machine.server().conflicts().foreign, [(foreign.name.to_owned(), Relation::Unrelated)].into());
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
fn a_lost_server_learns_of_the_recovery_after_its_node_was_removed_and_the_survivor_has_stopped() {
    simulate(async {
        let [mut lost, mut recovered] = lost_and_recovered().await;
        Caller::of(&recovered).await.remove(NodeId(1)).await.unwrap();
        sleep(SETTLE_TIME).await;
        assert!(recovered.server().nodes().is_removed(NodeId(1)));
        // A further recovery must keep the address, and the proof of the first one.
        recovered.recover().await;
        let mut newcomer = Machine::new("n4", &lost.network);
        newcomer.options.addresses.push(recovered.name.into());
        newcomer.start().await;
        newcomer.join().await;
        sleep(SETTLE_TIME).await;
        recovered.stop().await;
        lost.start().await;
        assert_eq!(lost.holdings().node, Some(NodeId(1)), "it knows no running server");
        until("the failure", || matches!(lost.failure(), Some(ServerFailure::Superseded(_)))).await;
    });
}

#[test]
fn only_a_server_that_asks_for_proof_is_told_about_a_recovery() {
    for (start, is_told) in [(0, false), (1, true)] {
        simulate(async {
            let [lost, recovered] = lost_and_recovered().await;
            let fingerprint = recovered.holdings().former[0];
            let reply = pb::IdentifyReply { name: lost.name.into(), node: 1, fingerprint, start, ..Default::default() };
            let has_heard = Arc::new(AtomicBool::new(false));
            lost.network.servers.lock().insert(lost.address, replaced_server(&reply, Arc::clone(&has_heard)));
            sleep(SETTLE_TIME).await;
            assert_eq!(has_heard.load(Ordering::Relaxed), is_told);
            if !is_told {
                let foreign = recovered.server().conflicts().foreign;
                assert_eq!(foreign, [(lost.address.to_owned(), Relation::SourceOfRecovery)].into());
            }
        });
    }
}

/// A server that rejects the calls of the recovered cluster, and answers inquiries with `reply`. It sets `has_heard` when
/// an inquiry presents a recovery.
fn replaced_server(reply: &pb::IdentifyReply, has_heard: Arc<AtomicBool>) -> Routes {
    const FRAME_HEADER_BYTES: usize = 5;
    let mut frame = vec![0];
    frame.put_u32(reply.encoded_len().try_into().unwrap());
    frame.extend(reply.encode_to_vec());
    let status = |code: Code| [("grpc-status", i32::from(code).to_string())];
    let answer = move |headers: HeaderMap, body: Bytes| {
        if headers.contains_key(FINGERPRINT_HEADER) {
            return std::future::ready((status(Code::FailedPrecondition), Vec::new()));
        }
        let request = pb::IdentifyRequest::decode(body.slice(FRAME_HEADER_BYTES..)).unwrap();
        has_heard.fetch_or(request.recovered.is_some(), Ordering::Relaxed);
        std::future::ready((status(Code::Ok), frame.clone()))
    };
    Routes::default().into_axum_router().fallback(answer).into()
}

/// Three stopped servers, and a cluster that was recovered from a copy of the first one at the address `c1`.
async fn stopped_beside_recovered_copy() -> ([Machine; 3], Machine) {
    let originals = three().await;
    for original in &originals {
        original.stop().await;
    }
    let mut copy = originals[0].clone_to("c1", &["c1"]);
    copy.start().await;
    copy.recover().await;
    (originals, copy)
}

async fn assert_kept(machine: &Machine, fingerprint: u64) {
    sleep(SETTLE_TIME).await;
    assert_eq!(machine.failure(), None);
    assert_eq!(machine.fingerprint(), fingerprint);
}

#[test]
fn a_recovered_copy_replaces_no_server_and_both_sides_report_the_other() {
    simulate(async {
        let ([mut first, mut second, mut third], copy) = stopped_beside_recovered_copy().await;
        let fingerprint = copy.holdings().former[0];
        // The original of the survivor is silent at first.
        second.start().await;
        assert_kept(&second, fingerprint).await;
        first.start().await;
        third.start().await;
        for original in [&first, &second, &third] {
            original.join().await;
            assert_kept(original, fingerprint).await;
        }
        assert_eq!(second.server().conflicts().foreign, [("c1".to_owned(), Relation::RecoveredFromThis)].into());
        let conflicts = copy.server().conflicts();
        assert_eq!(
            conflicts.foreign,
            ["n2", "n3"].map(|address| (address.to_owned(), Relation::SourceOfRecovery)).into()
        );
        assert!(!conflicts.is_outnumbered);
    });
}

#[test]
fn a_listed_recovery_replaces_a_cluster_only_if_the_survivor_has_left_it() {
    simulate(async {
        let ([mut first, mut second, _], copy) = stopped_beside_recovered_copy().await;
        let fingerprint = copy.holdings().former[0];
        for original in [&mut first, &mut second] {
            original.options.addresses.push("c1".into());
            original.start().await;
            assert_kept(original, fingerprint).await;
        }
        first.stop().await;
        until("the failure", || matches!(second.failure(), Some(ServerFailure::Superseded(_)))).await;
        second.restart().await;
        second.join().await;
        assert_eq!(second.fingerprint(), copy.fingerprint());
    });
}

#[test]
fn a_node_without_a_server_ignores_a_listed_recovery_while_the_survivor_has_stayed() {
    simulate(async {
        let (mut originals, copy) = stopped_beside_recovered_copy().await;
        for original in &mut originals {
            original.start().await;
        }
        let mut worker = Machine::new("worker", &copy.network);
        originals[0].join().await;
        worker.options.addresses = ["n1", "n2", "n3", "c1"].map(String::from).into();
        let client = worker.join_as_client().await.unwrap();
        copy.network.block(|call| call.from == "worker" && call.path.ends_with("/Watch"));
        for original in &mut originals {
            original.restart().await;
        }
        sleep(SETTLE_TIME).await;
        assert_eq!(*client.superseded().borrow(), None);
        originals[0].stop().await;
        until("the exclusion", || client.superseded().borrow().is_some()).await;
    });
}

#[test]
fn a_copy_that_claims_the_address_of_its_original_replaces_no_server() {
    simulate(async {
        let [first, second, third] = three().await;
        let fingerprint = second.fingerprint();
        first.stop().await;
        // A cloned machine that has kept its host name, which leads others to the original.
        let survivors = vec![pb::Survivor { former: fingerprint, node: 1, address: "n1".into() }];
        let claim = pb::RecoveredCluster {
            fingerprint: 7,
            former: vec![fingerprint],
            survivors,
            server: "n1".into(),
            ..Default::default()
        };
        Caller::of(&second).await.claim(claim).await;
        assert_kept(&second, fingerprint).await;
        assert_kept(&third, fingerprint).await;
    });
}

#[test]
fn the_copy_of_a_recovered_cluster_does_not_win_the_nodes_that_its_original_has_lost() {
    simulate(async {
        let [mut lost, recovered] = lost_and_recovered().await;
        let fingerprint = recovered.holdings().former[0];
        recovered.stop().await;
        let mut copy = recovered.clone_to("c3", &[]);
        copy.start().await;
        copy.recover().await;
        lost.start().await;
        assert_kept(&lost, fingerprint).await;
        assert_eq!(lost.server().conflicts().foreign, [("c3".to_owned(), Relation::RecoveredFromThis)].into());
    });
}

#[test]
fn of_two_recoveries_of_one_cluster_neither_claims_to_be_the_original() {
    simulate(async {
        let mut original = survivor().await;
        original.stop().await;
        let mut copy = original.clone_to("c3", &["n3"]);
        copy.start().await;
        copy.order_recovery().await;
        copy.stop().await;
        original.start().await;
        original.recover().await;
        copy.start().await;
        copy.join().await;
        sleep(SETTLE_TIME).await;
        assert_eq!(copy.server().conflicts().foreign, [("n3".to_owned(), Relation::RecoveredAlike)].into());
        assert_eq!([&original, &copy].map(Machine::failure), [None, None]);
    });
}

#[test]
fn a_starting_node_without_a_server_follows_a_recovery_of_its_cluster() {
    simulate(async {
        let mut recovered = survivor().await;
        let mut worker = Machine::new("worker", &recovered.network);
        worker.options.addresses = ["n1", "n2", "n3"].map(String::from).into();
        worker.options.data_fingerprint = Some(recovered.fingerprint());
        let recovery = async {
            sleep(SETTLE_TIME).await;
            recovered.recover().await;
        };
        let (client, ()) = tokio::join!(worker.join_as_client(), recovery);
        assert_eq!(client.unwrap().view().cluster.as_ref().unwrap().fingerprint, recovered.fingerprint());
    });
}
