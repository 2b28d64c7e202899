//! A restored cluster and the nodes of the cluster whose backup it has.

use abide_clock::sleep;
use abide_types::Relation;

use super::calls::Caller;
use super::machine::{Machine, SETTLE_TIME, simulate, three, until};
use crate::{JoinError, Quarantine};

/// Restores a backup of the cluster with `fingerprint` on an empty machine that takes the place of `former`.
async fn restore_in_place_of(former: &Machine, name: &'static str, fingerprint: u64) -> Machine {
    let mut restored = Machine::new(former.address, &former.network);
    restored.name = name;
    restored.start().await;
    Caller::of(&restored).await.restore_backup_of(fingerprint, &[]).await;
    restored.join().await;
    restored
}

/// The two stopped servers of a cluster, and the server that was restored in place of its first one.
async fn lost_and_restored(name: &'static str) -> [Machine; 3] {
    let [first, second, third] = three().await;
    let fingerprint = first.fingerprint();
    for machine in [&first, &second, &third] {
        machine.stop().await;
    }
    sleep(SETTLE_TIME).await;
    [second, third, restore_in_place_of(&first, name, fingerprint).await]
}

#[test]
fn old_nodes_wait_beside_a_restored_cluster_until_they_are_restarted_without_it() {
    simulate(async {
        let [mut second, mut third, restored] = lost_and_restored("n1").await;
        second.start().await;
        third.start().await;
        let joins = [second.begin_join(), third.begin_join()];
        sleep(SETTLE_TIME).await;
        for (old, join) in [&second, &third].into_iter().zip(&joins) {
            assert_eq!(old.server().quarantine(), Some(Quarantine::Restored { address: "n1".into() }));
            assert!(!join.is_finished() && !old.server().is_leader());
        }
        let conflicts = restored.server().conflicts();
        assert_eq!(
            conflicts.foreign,
            ["n2", "n3"].map(|address| (address.to_owned(), Relation::SourceOfRestore)).into()
        );
        assert!(!conflicts.is_outnumbered);

        restored.stop().await;
        sleep(SETTLE_TIME).await;
        assert!(joins.iter().all(|join| !join.is_finished()), "the restored cluster may only be restarting");
        second.restart().await;
        third.restart().await;
        second.join().await;
        third.join().await;
    });
}

#[test]
fn an_old_node_also_waits_if_the_restored_cluster_answers_only_after_its_start() {
    simulate(async {
        let [mut second, _, mut restored] = lost_and_restored("n1").await;
        restored.stop().await;
        second.start().await;
        sleep(SETTLE_TIME).await;
        assert_eq!(second.server().quarantine(), None);
        restored.start().await;
        until("the quarantine", || second.server().quarantine().is_some()).await;
    });
}

#[test]
fn old_nodes_also_wait_beside_the_restore_of_a_restored_cluster() {
    simulate(async {
        let [mut second, _, restored] = lost_and_restored("n1").await;
        let (original, between) = (second.store().identity().fingerprint, restored.fingerprint());
        restored.stop().await;
        let mut again = Machine::new("n1", &second.network);
        again.start().await;
        Caller::of(&again).await.restore_backup_of(between, &[original]).await;
        again.join().await;
        second.start().await;
        sleep(SETTLE_TIME).await;
        assert_eq!(second.server().quarantine(), Some(Quarantine::Restored { address: "n1".into() }));
        assert_eq!(again.server().conflicts().foreign, [("n2".to_owned(), Relation::SourceOfRestore)].into());
    });
}

#[test]
fn a_restored_cluster_under_another_name_holds_no_node() {
    simulate(async {
        let [mut second, mut third, _restored] = lost_and_restored("staging").await;
        second.start().await;
        third.start().await;
        second.join().await;
    });
}

#[test]
fn a_cluster_that_has_run_since_the_restore_serves_and_so_does_a_node_that_has_not() {
    simulate(async {
        let [first, mut second, mut third] = three().await;
        let mut fourth = Machine::new("n4", &first.network);
        fourth.options.addresses.push("n2".into());
        fourth.start().await;
        fourth.join().await;
        sleep(SETTLE_TIME).await;
        fourth.stop().await;
        first.stop().await;
        let restored = restore_in_place_of(&first, "n1", second.fingerprint()).await;
        sleep(SETTLE_TIME).await;
        assert_eq!(second.server().conflicts().foreign, [("n1".to_owned(), Relation::RestoredFromThis)].into());
        assert!(!restored.server().conflicts().is_outnumbered);

        third.stop().await;
        second.restart().await;
        sleep(SETTLE_TIME).await;
        assert_eq!(second.server().quarantine(), None, "it has run since");
        fourth.start().await;
        sleep(SETTLE_TIME).await;
        assert_eq!(fourth.server().quarantine(), None, "its peer has run since");
        third.start().await;
        second.join().await;
    });
}

#[test]
fn an_old_node_without_a_server_does_not_become_a_member_of_the_restored_cluster() {
    simulate(async {
        let [mut second, mut third, restored] = lost_and_restored("n1").await;
        let mut worker = Machine::new("worker", &second.network);
        worker.options.data_fingerprint = Some(second.store().identity().fingerprint);
        worker.options.addresses = vec!["n1".into()];
        let refused = worker.join_as_client().await.map(drop);
        assert!(matches!(&refused, Err(JoinError::OtherData { address }) if address == "n1"), "{refused:?}");

        // If it lists old servers that run, it waits with them.
        worker.options.addresses = ["n1", "n2", "n3"].map(String::from).into();
        second.start().await;
        third.start().await;
        assert!(abide_clock::timeout(SETTLE_TIME, worker.join_as_client()).await.is_err());
        assert_eq!(restored.server().nodes().members().count(), 1);
        restored.stop().await;
        second.restart().await;
        third.restart().await;
        second.join().await;
        worker.join_as_client().await.unwrap();
    });
}
