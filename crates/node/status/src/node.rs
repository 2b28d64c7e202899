//! The status of this node, as `cluster.proto` describes it.

use abide_clock::agreement::{self, ClockFault};
use abide_config::AccessMode;
use abide_ingress_kafka::Share;
use abide_metadata::{MetadataServer, ServerState};
use abide_rpc::proto::cluster::clock_status::Fault;
use abide_rpc::proto::cluster::{
    ClockStatus, FileStatus, LogStatus, MetadataServerStatus, NodeStatus, Outage, PanicStatus, RelatedServer,
    TopicShare, VoterSet, outage,
};
use abide_types::{NodeId, PartitionId, Relation};

use super::{ready, replicas};
use crate::files;
use crate::state::{Member, NodeState};

/// The status without the load, which only `abidectl top` needs.
pub fn describe(state: &NodeState) -> NodeStatus {
    let member = state.member.get();
    let incarnation = member.map(Member::incarnation);
    let dial_in = state.ports.iter().find(|bound| bound.port == crate::ports::Port::DialIn);
    let runners = member.and_then(|member| member.invoker.get()?.runners());
    NodeStatus {
        node: incarnation.map_or(0, |incarnation| incarnation.node.0),
        generation: incarnation.map_or(0, |incarnation| incarnation.generation.0),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        commit: state.commit.to_owned(),
        uptime_ms: replicas::millis(abide_clock::now() - state.started),
        state: state.phase().name().to_owned(),
        metadata_server: state.server.get().map(metadata_server),
        metadata_version: member.map_or(0, |member| member.metadata.view().version),
        replicas: member.map(replicas::statuses).unwrap_or_default(),
        former_stores: member.map(replicas::former_stores).unwrap_or_default(),
        refused_deletions: member.map(replicas::refused_deletions).unwrap_or_default(),
        bytes_set_aside: member.map_or(0, replicas::bytes_set_aside),
        logs: member.map(logs).unwrap_or_default(),
        lost_logs: member.and_then(lost_logs).unwrap_or_default(),
        load: None,
        disk: member.and_then(|member| replicas::disk(state, member)),
        unready: Some(ready::unready_reason(state).unwrap_or_default()),
        panics: Some(panics()),
        container_host: container_host(state),
        refused_nodes: state.admission.refused_nodes(),
        clock: agreement::fault().map(clock),
        outages: member.map(outages).unwrap_or_default(),
        credentials: crate::credentials::of_node(state),
        certificate_problem: crate::credentials::problem_of_node(state),
        broken_credentials: crate::credentials::broken_files(),
        unreachable_issuers: crate::credentials::unreachable_issuers(state),
        topic_shares: member.map(topic_shares).unwrap_or_default(),
        link_failures: member.map(|member| member.fabric.link_failures()).unwrap_or_default(),
        duplicate: incarnation.and_then(|own| state.duplicates.of(own.node)),
        files: Some(file_status(state)),
        dial_in_address: dial_in.map(|bound| bound.advertised.clone()).unwrap_or_default(),
        dial_in_key: runners.and_then(|runners| runners.holder().public_key()).unwrap_or_default().to_owned(),
    }
}

/// With required tokens, which need TLS, no address is trusted.
fn container_host(state: &NodeState) -> Vec<String> {
    if state.config.access.mode == AccessMode::Required {
        return Vec::new();
    }
    state.admission.trusted.container_host().iter().map(ToString::to_string).collect()
}

fn lost_logs(member: &Member) -> Option<Vec<u32>> {
    let view = member.metadata.view();
    let storage = member.log_server.as_ref()?.storage();
    Some(super::logs::lost(&view, member.incarnation().node, storage))
}

fn file_status(state: &NodeState) -> FileStatus {
    let files = files::budget(&state.config);
    FileStatus {
        limit: files.limit,
        refused_clients: files.ingress.refused_recently(),
        clients_max: files.ingress.max() as u64,
    }
}

fn outages(member: &Member) -> Vec<Outage> {
    let deployments = member.invoker.get().into_iter().flat_map(|invoker| invoker.outages());
    let deployments = deployments.map(|outage| Outage {
        kind: outage::Kind::Deployment.into(),
        id: outage.deployment.to_string(),
        name: outage.address,
        reason: outage.reason,
        age_ms: replicas::millis(outage.age),
    });
    let subscriptions = member.kafka.get().into_iter().flat_map(|outages| outages.list());
    let subscriptions = subscriptions.map(|outage| Outage {
        kind: outage::Kind::Subscription.into(),
        id: outage.subscription,
        name: outage.source,
        reason: outage.reason,
        age_ms: replicas::millis(outage.age),
    });
    deployments.chain(subscriptions).collect()
}

fn topic_shares(member: &Member) -> Vec<TopicShare> {
    let shares = member.kafka.get().into_iter().flat_map(|outages| outages.shares());
    shares.map(|(subscription, Share { group, held, total })| TopicShare { subscription, group, held, total }).collect()
}

fn clock(fault: ClockFault) -> ClockStatus {
    let (fault, offset_ms, postponed) = match fault {
        ClockFault::Wrong { offset_ms } => (Fault::Wrong, offset_ms, None),
        ClockFault::Disputed { offset_ms } => (Fault::Disputed, offset_ms, None),
        ClockFault::Jumped { offset_ms, was_stopped, left } => {
            if was_stopped {
                (Fault::JumpedWhileStopped, offset_ms, Some(left))
            } else {
                (Fault::Jumped, offset_ms, Some(left))
            }
        }
    };
    ClockStatus { fault: fault.into(), offset_ms, postponed_ms: postponed.map_or(0, replicas::millis) }
}

fn panics() -> PanicStatus {
    let panics = abide_supervisor::panic_count();
    let (age, last_location) = match panics.last {
        Some((at, location)) => (at.elapsed(), location),
        None => return PanicStatus::default(),
    };
    PanicStatus { count: panics.count, last_age_ms: u64::try_from(age.as_millis()).unwrap_or(u64::MAX), last_location }
}

fn metadata_server(server: &MetadataServer) -> MetadataServerStatus {
    let status = server.status();
    let conflicts = server.conflicts();
    let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
    // Reads the log of the server, which is needed only during a change.
    let changing = status.changing.then(|| server.holdings().ok()).flatten();
    let sets = changing.map_or_else(|| vec![status.voters.clone()], |holdings| holdings.voter_sets);
    let related = conflicts.foreign.iter().filter(|(_, relation)| **relation != Relation::Unrelated);
    MetadataServerStatus {
        state: metadata_server_state(status.state).to_owned(),
        term: status.term,
        leader: status.leader.map_or(0, |leader| leader.0),
        last_log: status.last_log,
        applied: status.applied,
        snapshot: status.snapshot,
        voters: ids(&status.voters),
        voter_sets: sets.iter().map(|set| VoterSet { voters: ids(set) }).collect(),
        learners: ids(&status.learners),
        diverged_from: ids(&conflicts.diverged_from),
        foreign_addresses: conflicts.foreign.keys().cloned().collect(),
        related: related
            .map(|(address, relation)| RelatedServer { address: address.clone(), relation: *relation as u32 })
            .collect(),
    }
}

const fn metadata_server_state(state: ServerState) -> &'static str {
    match state {
        ServerState::Unprovisioned => "unprovisioned",
        ServerState::Learner => "learner",
        ServerState::Follower => "follower",
        ServerState::Candidate => "candidate",
        ServerState::Leader => "leader",
        ServerState::Stopped => "stopped",
    }
}

/// The logs as the local log server stores them.
fn logs(member: &Member) -> Vec<LogStatus> {
    let Some(server) = &member.log_server else {
        return Vec::new();
    };
    let partitions = (0..member.partition_count()).map(PartitionId);
    partitions.map(|partition| server.log_status(partition)).collect()
}
