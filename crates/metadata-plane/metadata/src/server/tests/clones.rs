//! A copy of a directory keeps away from its original, and a node that has moved finds its cluster.

use abide_clock::sleep;

use super::machine::{Machine, SETTLE_TIME, simulate, three};
use crate::{ProvisionError, ProvisionSettings, Quarantine};

const COPIES: [&str; 3] = ["c1", "c2", "c3"];

async fn stopped_three() -> [Machine; 3] {
    let originals = three().await;
    sleep(SETTLE_TIME).await;
    for original in &originals {
        original.stop().await;
    }
    originals
}

/// Copies of the first `count` directories, which list only each other.
fn copies_of(originals: &[Machine; 3], count: usize) -> Vec<Machine> {
    let listed = &COPIES[..count];
    originals.iter().zip(listed).map(|(original, address)| original.clone_to(address, listed)).collect()
}

async fn start(machines: &mut [Machine]) {
    for machine in machines {
        machine.start().await;
        machine.begin_join();
    }
    sleep(SETTLE_TIME).await;
}

fn known_addresses(machine: &Machine) -> Vec<String> {
    machine.holdings().servers.into_iter().map(|(_, address)| address).collect()
}

fn registered_addresses(machine: &Machine) -> Vec<String> {
    machine.server().nodes().members().map(|(_, member)| member.address.clone()).collect()
}

fn assert_untouched(original: &Machine) {
    assert_eq!(original.failure(), None);
    assert_eq!(known_addresses(original), ["n1", "n2", "n3"]);
    assert_eq!(registered_addresses(original), ["n1", "n2", "n3"]);
}

#[test]
fn copies_beside_their_originals_name_them_and_keep_their_data() {
    simulate(async {
        let mut originals = stopped_three().await;
        let mut copies = copies_of(&originals, 3);
        start(&mut originals).await;
        start(&mut copies).await;
        for (copy, original) in copies.iter().zip(&originals) {
            assert_eq!(copy.server().quarantine(), Some(Quarantine::Duplicate { address: original.address.into() }));
            assert_eq!(copy.failure(), None);
            assert_untouched(original);
        }
    });
}

#[test]
fn copies_that_have_met_their_originals_keep_waiting_while_those_restart() {
    simulate(async {
        let mut originals = stopped_three().await;
        let mut copies = copies_of(&originals, 3);
        start(&mut originals).await;
        start(&mut copies).await;
        for original in &originals {
            original.stop().await;
        }
        sleep(SETTLE_TIME).await;
        for (copy, original) in copies.iter().zip(&originals) {
            assert_eq!(copy.server().quarantine(), Some(Quarantine::Duplicate { address: original.address.into() }));
        }
    });
}

#[test]
fn a_copy_with_the_same_configuration_waits_and_its_original_does_not() {
    simulate(async {
        let mut originals = stopped_three().await;
        let listed = ["n1", "n2", "n3", "c1"];
        originals[0].options.addresses = listed.map(String::from).into();
        let mut copy = [originals[0].clone_to("c1", &listed)];
        start(&mut originals).await;
        start(&mut copy).await;
        assert_eq!(copy[0].server().quarantine(), Some(Quarantine::Duplicate { address: "n1".into() }));
        originals.iter().for_each(assert_untouched);
    });
}

#[test]
fn copies_call_nobody_and_take_over_no_original_while_their_moves_are_pending() {
    for count in 1..=3 {
        simulate(async {
            let mut originals = stopped_three().await;
            let mut copies = copies_of(&originals, count);
            for copy in &mut copies {
                copy.options.addresses.extend(["n2", "n3"].map(String::from));
                copy.options.is_move_pending.send_replace(true);
            }
            start(&mut originals[1..]).await;
            start(&mut copies).await;
            originals[1..].iter().for_each(assert_untouched);
            assert!(copies.iter().all(|copy| !copy.server().is_leader()));
            let calls = originals[0].network.calls.lock();
            assert!(calls.iter().all(|call| call.from.starts_with('n')), "{calls:?}");
        });
    }
}

#[test]
fn a_copy_registers_no_node_and_sends_none_to_its_original() {
    simulate(async {
        let only_voter = Machine::new("n1", &Default::default()).found().await;
        let [leader, follower, _] = three().await;
        for (original, witness) in [(&only_voter, &only_voter), (&follower, &leader)] {
            let mut worker = Machine::new("worker", &original.network);
            worker.options.addresses.push("n1".into());
            drop(worker.join_as_client().await.unwrap());
            sleep(SETTLE_TIME).await;
            let before = witness.server().nodes();
            let mut copy = [original.clone_to("c1", &["c1"])];
            start(&mut copy).await;
            let joined = abide_clock::timeout(SETTLE_TIME, worker.clone_to("c2", &["c1"]).join_as_client()).await;
            assert_eq!(copy[0].server().quarantine(), Some(Quarantine::Duplicate { address: original.address.into() }));
            assert!(joined.is_err());
            assert_eq!(witness.server().nodes(), before);
            assert_eq!(copy[0].server().nodes(), before);
        }
    });
}

#[test]
fn a_directory_of_an_older_version_waits_only_for_its_original() {
    simulate(async {
        let mut originals = stopped_three().await;
        let mut copies = copies_of(&originals, 2);
        for copy in &copies {
            let store = copy.store();
            let mut identity = store.identity();
            assert!(identity.place.take().is_some());
            store.database.save_identity(&identity).await.unwrap();
        }
        originals[0].start().await;
        start(&mut copies[..1]).await;
        assert_eq!(copies[0].server().quarantine(), Some(Quarantine::Duplicate { address: "n1".into() }));
        originals[0].stop().await;
        copies[0].stop().await;
        start(&mut copies).await;
        assert_eq!(registered_addresses(&copies[1]), ["c1", "c2", "n3"]);
    });
}

#[test]
fn a_majority_continues_when_its_moves_are_confirmed() {
    simulate(async {
        let originals = stopped_three().await;
        let mut moved = copies_of(&originals, 2);
        for machine in &moved {
            machine.options.is_move_pending.send_replace(true);
        }
        start(&mut moved).await;
        assert_eq!(registered_addresses(&moved[1]), ["n1", "n2", "n3"]);
        for machine in &moved {
            machine.options.is_move_pending.send_replace(false);
        }
        sleep(SETTLE_TIME).await;
        assert_eq!(registered_addresses(&moved[1]), ["c1", "c2", "n3"]);
    });
}

#[test]
fn a_cluster_that_has_moved_as_a_whole_never_calls_a_former_address_again() {
    simulate(async {
        let mut originals = stopped_three().await;
        let mut copies = copies_of(&originals, 3);
        start(&mut copies).await;
        copies[2].stop().await;
        assert_eq!(registered_addresses(&copies[0]), COPIES);

        start(&mut originals).await;
        originals[0].network.calls.lock().clear();
        copies[0].restart().await;
        copies[0].join().await;
        sleep(SETTLE_TIME).await;
        originals.iter().for_each(assert_untouched);
        let calls = originals[0].network.calls.lock();
        assert!(calls.iter().all(|call| call.from[..1] == call.to[..1]), "{calls:?}");
    });
}

#[test]
fn a_server_creates_no_cluster_if_another_one_answers_at_its_own_listed_address() {
    simulate(async {
        let first = Machine::new("n1", &Default::default()).found().await;
        let mut second = Machine::new("n2", &first.network);
        second.address = "n1";
        second.options.addresses.push("n1".into());
        second.start().await;
        first.network.servers.lock().insert("n1", first.server().routes());
        let refused = second.server().provision(ProvisionSettings::default()).await;
        assert!(matches!(&refused, Err(ProvisionError::Invalid(text)) if text.contains("`advertised-address` 'n1'")));
        assert_eq!(second.holdings().node, None);
    });
}
