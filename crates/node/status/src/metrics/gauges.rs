//! The gauges that are updated whenever the metrics are read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_rpc::NodeLiveness;
use abide_rpc::proto::cluster::NodeStatus;
use abide_rpc::{ReplicaRole, ReplicaState};
use abide_types::Timestamp;
use metrics::{counter, gauge};

use super::partitions::PartitionGauges;
use super::storage;
use super::value::{count, flag, number};
use crate::backup_schedule::Schedule;
use crate::process::Process;
use crate::state::{Member, NodeState};
use crate::{node, ready};

/// Updates all gauges.
#[derive(Default)]
pub(super) struct Gauges {
    partitions: PartitionGauges,
}

impl Gauges {
    pub(super) fn update(&self, state: &NodeState) {
        process(state);
        runtime();
        let unready = ready::unready_reason(state);
        gauge!("abide_node_ready").set(flag(unready.is_none()));
        if let Some(server) = state.server.get() {
            storage::database("metadata", |name| server.property(name));
        }
        let Some(member) = state.member.get() else {
            return;
        };
        let status = node::describe(state);
        cluster(member, &status);
        self.partitions.update(member, &status);
        queues(member);
        backups(member);
        credentials(member, &status);
        storage::update(member);
        metadata(member, &status);
    }
}

fn cluster(member: &Member, status: &NodeStatus) {
    let partitions = member.partition_count();
    let led = status
        .replicas
        .iter()
        .filter(|replica| replica.role() == ReplicaRole::Leader && replica.state() == ReplicaState::Active);
    gauge!("restate_num_partitions").set(f64::from(partitions));
    gauge!("restate_num_active_partitions").set(count(status.replicas.len()));
    gauge!("restate_num_active_partition_leaders").set(count(led.count()));
    let mut nodes = BTreeMap::from(NodeLiveness::ALL.map(|liveness| (liveness.name(), 0)));
    let own = member.joined.node;
    let health = Arc::clone(&member.controller.health().borrow());
    for health in health.values() {
        *nodes.entry(health.liveness().name()).or_default() += 1;
    }
    for (state, nodes) in nodes {
        gauge!("restate_failure_detector_nodes_total", "state" => state).set(count(nodes));
    }
    let mut others = health.iter().filter(|(node, _)| **node != own).peekable();
    let isolated = others.peek().is_some() && others.all(|(_, health)| !health.answers());
    gauge!("restate_failure_detector_lonely").set(flag(isolated));
    gauge!("abide_metadata_version").set(number(member.metadata.view().version));
}

fn credentials(member: &Member, status: &NodeStatus) {
    let token = crate::credentials::tokens(&member.metadata.view()).map(|token| token.expires_at).min();
    let own = |name| {
        (
            name,
            status
                .credentials
                .iter()
                .find(|credential| credential.name == name)
                .map(|credential| credential.expires_at),
        )
    };
    for (kind, at) in [own("certificate"), own("authority"), ("token", token)] {
        gauge!("abide_credential_expiry_timestamp_seconds", "kind" => kind).set(number(at.unwrap_or(0) / 1000));
    }
}

fn metadata(member: &Member, status: &NodeStatus) {
    let Some(server) = &status.metadata_server else {
        return;
    };
    let leader = match server.state.as_str() {
        // A new leader may not have recorded itself as the leader yet.
        "leader" => member.joined.node.0,
        _ => server.leader,
    };
    gauge!("restate_metadata_server_replicated_leader_id").set(f64::from(leader));
    gauge!("restate_metadata_server_replicated_term").set(number(server.term));
    gauge!("restate_metadata_server_replicated_applied_lsn").set(number(server.applied));
    gauge!("restate_metadata_server_replicated_committed_lsn").set(number(server.last_log));
    gauge!("abide_metadata_voters").set(count(server.voters.len()));
}

fn backups(member: &Member) {
    let now = Timestamp::from_system(abide_clock::time_of_day());
    let status = Schedule::of(&member.metadata.view()).and_then(|schedule| schedule.status(now));
    let status = status.unwrap_or_default();
    gauge!("abide_backup_age_seconds").set(number(status.age_ms / 1000));
    gauge!("abide_backup_interval_seconds").set(number(status.every_ms / 1000));
}

fn queues(member: &Member) {
    let (queued, most) = member.fabric.queues();
    let fullest = queued.values().copied().max().unwrap_or(0);
    storage::queue_bytes("fabric", count(fullest), most);
    if let Some(server) = &member.log_server {
        let (waiting, most) = server.queue_bytes();
        storage::queue_bytes("log-writer", count(waiting), most);
    }
    let Some(invoker) = member.invoker.get() else {
        return;
    };
    let load = invoker.load();
    gauge!("abide_invoker_connections").set(count(load.connections));
    gauge!("abide_invoker_streams").set(count(load.streams));
    storage::pool("invoker", load.memory_bytes_used as u64, load.memory_bytes as u64);
    storage::queue_bytes("invoker-memory", count(load.memory_bytes_used), load.memory_bytes);
}

fn process(state: &NodeState) {
    counter!("abide_log_messages_dropped_total").absolute(abide_supervisor::output::dropped_messages());
    counter!("abide_panics_total").absolute(abide_supervisor::panic_count().count);
    gauge!("abide_process_uptime_seconds").set(state.started.elapsed().as_secs_f64());
    let Some(process) = Process::read() else {
        return;
    };
    gauge!("abide_process_resident_memory_bytes").set(number(process.resident_bytes));
    gauge!("abide_process_virtual_memory_bytes").set(number(process.virtual_bytes));
    counter!("abide_process_cpu_milliseconds_total").absolute(process.cpu_ms);
    gauge!("abide_process_threads").set(number(process.threads));
    gauge!("abide_process_open_files").set(number(process.open_files));
    gauge!("abide_process_open_files_max").set(number(process.open_files_max));
}

fn runtime() {
    let Ok(handle) = tokio::runtime::Handle::try_current() else {
        return;
    };
    let runtime = handle.metrics();
    let workers = runtime.num_workers();
    gauge!("abide_tokio_workers").set(count(workers));
    gauge!("abide_tokio_tasks").set(count(runtime.num_alive_tasks()));
    gauge!("abide_tokio_queue_length").set(count(runtime.global_queue_depth()));
    let busy: Duration = (0..workers).map(|worker| runtime.worker_total_busy_duration(worker)).sum();
    let parks = (0..workers).map(|worker| runtime.worker_park_count(worker)).sum();
    let busy = u64::try_from(busy.as_millis()).unwrap_or(u64::MAX);
    counter!("abide_tokio_busy_milliseconds_total").absolute(busy);
    counter!("abide_tokio_parks_total").absolute(parks);
}
