//! No server creates a second cluster, or overwrites the first one.

use std::sync::Arc;
use std::time::Duration;

use abide_clock::sleep;
use abide_rpc::proto::metadata as pb;
use abide_rpc::proto::metadata::provision_reply::Outcome;
use futures::future::join;

use super::calls::Caller;
use super::disk::Fault;
use super::machine::{Machine, SETTLE_TIME, simulate};
use super::network::Network;
use crate::{Metadata, ProvisionError, ProvisionSettings, Replication};

async fn start_empty(name: &'static str, network: &Arc<Network>, addresses: &[&str]) -> Machine {
    let mut machine = Machine::new(name, network);
    machine.options.addresses = addresses.iter().map(ToString::to_string).collect();
    machine.start().await;
    machine
}

async fn provision_after(machine: &Machine, millis: u64) -> Result<u64, ProvisionError> {
    sleep(Duration::from_millis(millis)).await;
    machine.server().provision(ProvisionSettings::default()).await
}

#[test]
fn one_of_two_founders_succeeds_whichever_is_ahead() {
    for delay in 0..=12 {
        simulate(async {
            let network = Arc::default();
            let first = start_empty("n1", &network, &["n2"]).await;
            let second = start_empty("n2", &network, &["n1"]).await;
            for machine in [&first, &second] {
                machine.disk.set_fault(Fault::SlowSyncs(Duration::from_millis(50)));
            }
            let results = join(provision_after(&first, 6), provision_after(&second, delay)).await;
            assert_ne!(results.0.is_ok(), results.1.is_ok(), "after {delay} ms: {results:?}");
        });
    }
}

#[test]
fn one_silent_address_blocks_a_founder_although_another_one_answers() {
    simulate(async {
        let network = Arc::default();
        let founder = start_empty("n1", &network, &["n2", "n3"]).await;
        start_empty("n2", &network, &[]).await;
        assert!(matches!(provision_after(&founder, 0).await, Err(ProvisionError::Waiting(_))));
        start_empty("n3", &network, &[]).await;
        provision_after(&founder, 0).await.unwrap();
    });
}

#[test]
fn a_server_that_joins_a_cluster_during_a_restore_stays_in_that_cluster() {
    simulate(async {
        let founder = Machine::new("n1", &Arc::default()).found().await;
        let machine = start_empty("n2", &founder.network, &["n1"]).await;
        founder.network.block(|call| call.path.ends_with("Identify"));
        let caller = Caller::of(&machine).await;
        let (outcome, ()) = join(caller.restore("schema"), machine.join()).await;
        assert_eq!(outcome, Outcome::AlreadyProvisioned(founder.fingerprint()));
        assert_eq!(machine.fingerprint(), founder.fingerprint());
    });
}

#[test]
fn a_restore_cannot_bring_the_nodes_or_logs_of_another_cluster() {
    simulate(async {
        let machine = start_empty("n1", &Arc::default(), &[]).await;
        let caller = Caller::of(&machine).await;
        for key in ["cluster", "nodes", "partition-table", "log/0"] {
            assert!(matches!(caller.restore(key).await, Outcome::Invalid(_)), "{key}");
        }
        assert!(matches!(caller.restore("schema").await, Outcome::Provisioned(_)));
        assert!(machine.server().view().raw("schema").is_some());
    });
}

#[test]
fn an_operator_cannot_create_a_cluster_on_a_node_with_data() {
    simulate(async {
        let mut machine = Machine::new("n1", &Arc::default());
        machine.options.has_joined_before = true;
        machine.start().await;
        assert!(matches!(provision_after(&machine, 0).await, Err(ProvisionError::Invalid(_))));
    });
}

#[test]
fn only_a_node_that_was_never_a_member_creates_a_cluster_automatically() {
    simulate(async {
        for (has_joined_before, former_directory, founds) in
            [(true, None, false), (false, Some(7), false), (false, None, true)]
        {
            let mut machine = Machine::new("n1", &Arc::default());
            machine.options.auto_provision = Some(ProvisionSettings::default());
            machine.options.has_joined_before = has_joined_before;
            machine.options.former_directory = former_directory;
            machine.start().await;
            let join = machine.begin_join();
            sleep(SETTLE_TIME).await;
            assert_eq!(join.is_finished(), founds);
            assert_eq!(machine.holdings().node.is_some(), founds);
        }
    });
}

#[test]
fn only_a_configured_timeout_ends_the_wait_for_a_silent_address() {
    for timeout in [None, Some(Duration::ZERO)] {
        simulate(async move {
            let mut machine = Machine::new("n1", &Arc::default());
            machine.options.auto_provision = Some(ProvisionSettings::default());
            machine.options.addresses = vec!["silent:5122".to_owned()];
            if timeout.is_some() {
                machine.options.auto_provision_timeout = timeout;
            }
            machine.start().await;
            let join = machine.begin_join();
            sleep(Duration::from_secs(100)).await;
            assert_eq!(join.is_finished(), timeout.is_some());
            assert_eq!(machine.holdings().node.is_some(), timeout.is_some());
        });
    }
}

#[test]
fn a_provisioning_that_is_repeated_after_a_crash_keeps_later_changes() {
    simulate(async {
        let mut founder = Machine::new("n1", &Arc::default()).found().await;
        let node = Caller::of(&founder).await.register("worker").await;
        founder.stop().await;
        let store = founder.store();
        let mut identity = store.identity();
        let fingerprint = identity.fingerprint;
        identity.provisioning =
            Some(pb::ProvisionSpec { cluster_name: "test".into(), partitions: 24, fingerprint, ..Default::default() });
        store.database.save_identity(&identity).await.unwrap();

        founder.start().await;
        founder.join().await;
        assert_eq!(store.identity().provisioning, None);
        assert!(founder.server().nodes().get(node).is_some());
    });
}

#[test]
fn a_new_cluster_has_the_requested_replication() {
    simulate(async {
        let machine = start_empty("n1", &Arc::default(), &[]).await;
        let replication = "{region: 2, zone: 3, node: 5, quorum: 4}".parse().unwrap();
        let settings = ProvisionSettings { partitions: 8, replication };
        Metadata::provision(machine.name, "", settings, &machine.options).await.unwrap();
        let expected = Replication { replicas: 5, write_quorum: 4, zones: 3, regions: 2 };
        assert_eq!(machine.server().view().cluster.unwrap().replication, expected);
    });
}
