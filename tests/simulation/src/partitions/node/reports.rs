//! What a node tells the others about itself, as the background tasks of `abide-node` do.

use std::collections::BTreeSet;
use std::time::Duration;

use abide_clock::{now, sleep, sleep_until};
use abide_controller::ReplicaReport;
use abide_log::BoxFuture;
use abide_metadata::{Metadata, Nodes, Txn};
use abide_processor::{PartitionManager, PartitionRole};
use abide_rpc::proto::cluster::{Behind, Leaving, Notice, notice};
use abide_rpc::{Fabric, Service};
use abide_types::{NodeIncarnation, PartitionId};
use bytes::Bytes;
use prost::Message as _;

use super::machine::Machine;

/// How often a node checks its replicas.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// An unchanged report is repeated after this time.
const REPEAT_AFTER: Duration = Duration::from_secs(10);
/// How often a node that stops repeats that it leaves, and for how many rounds.
const LEAVING: (Duration, u32) = (Duration::from_millis(100), 20);

/// Sends the reports of one process.
pub(super) struct Reports<'a> {
    pub(super) own: NodeIncarnation,
    pub(super) metadata: &'a Metadata,
    pub(super) fabric: &'a Fabric,
}

impl Reports<'_> {
    /// Writes to the metadata which version of the state machine this node supports.
    pub(super) async fn support(&self, version: u32) {
        loop {
            let mut nodes = Nodes::clone(&self.metadata.view().nodes);
            if let Some(entry) = nodes.nodes.get_mut(&self.own.node) {
                if entry.supports.state_machine == version {
                    return;
                }
                entry.supports.state_machine = version;
                let txn = Txn::new().replace(&nodes);
                let commit: BoxFuture<'_, _> = Box::pin(self.metadata.commit(txn));
                // Repeated if it fails.
                let _ = commit.await;
            }
            sleep(REPORT_INTERVAL / 5).await;
        }
    }

    /// Reports to the controllers which replicas could lead: after a change, when a node connects, and at intervals.
    pub(super) async fn replicas(&self, partitions: &PartitionManager, machine: &Machine) {
        let mut peers = self.fabric.peers();
        let (mut check_at, mut repeat_at) = (now(), now());
        loop {
            tokio::select! {
                biased;
                Ok(()) = peers.changed() => repeat_at = now(),
                () = sleep_until(check_at) => check_at = now() + REPORT_INTERVAL,
            }
            let report = report(partitions);
            if report == machine.running.lock().report && now() < repeat_at {
                continue;
            }
            repeat_at = now() + REPEAT_AFTER;
            self.notify(notice::Body::Behind(Behind {
                partitions: numbers(&report.behind),
                caught_up: numbers(&report.caught_up),
            }));
            machine.running.lock().report = report;
        }
    }

    /// Asks the controllers for other leaders, until they are selected or the time is up.
    pub(super) async fn leave(&self) {
        for _ in 0..LEAVING.1 {
            self.notify(notice::Body::Leaving(Leaving {}));
            sleep(LEAVING.0).await;
            let view = self.metadata.view();
            let mut entries = view.partition_table.partitions.values();
            if entries.all(|entry| entry.leader != Some(self.own)) {
                return;
            }
        }
    }

    fn notify(&self, body: notice::Body) {
        let notice = Notice {
            generation: self.own.generation.0,
            body: Some(body),
        };
        let notice = Bytes::from(notice.encode_to_vec());
        for (node, _) in self.metadata.view().nodes.members() {
            // Notices are repeated.
            let _ = self.fabric.send(node, Service::Cluster, notice.clone());
        }
    }
}

fn numbers(partitions: &BTreeSet<PartitionId>) -> Vec<u32> {
    partitions
        .iter()
        .map(|partition| partition.0.into())
        .collect()
}

fn report(partitions: &PartitionManager) -> ReplicaReport {
    let mut report = ReplicaReport::default();
    for (partition, status) in partitions.statuses() {
        if matches!(
            status.role,
            PartitionRole::Rebuilding | PartitionRole::Stopped
        ) {
            report.behind.insert(partition);
        } else if partitions.has_caught_up(partition, &status) {
            report.caught_up.insert(partition);
        }
    }
    report
}
