//! How this node reaches the metadata plane, and what it tells about itself.

use std::sync::Arc;

use abide_config::Config;
use abide_metadata::{MetadataOptions, MetadataServer, NodeDescription, ProvisionSettings, host_and_port};
use tokio::sync::watch;

use crate::ports::Port;
use crate::state::NodeState;

/// The options of its metadata server and client.
pub fn metadata_options(state: &NodeState) -> MetadataOptions {
    let config = &*state.config;
    let client = &config.metadata_client;
    let server = &config.metadata_server;
    MetadataOptions {
        addresses: client.hosts_and_ports(),
        connector: Arc::clone(&state.connector),
        auto_provision: config.auto_provision.then(|| provision(config)),
        auto_provision_timeout: config.auto_provision_timeout,
        provision_defaults: provision(config),
        heartbeat_interval: server.heartbeat_interval,
        election_timeout_min: server.min_election_timeout,
        election_timeout_max: server.max_election_timeout,
        voters_max: server.max_voters.into(),
        snapshot_every: server.log_trim_threshold,
        request_timeout: client.request_timeout,
        connect_timeout: client.connect_timeout,
        memory_bytes: config.metadata_server_memory().as_usize(),
        is_move_pending: state
            .pending_move()
            .map_or_else(|| watch::Sender::new(false), |change| change.is_pending.clone()),
        join_errors: state.join_errors.clone(),
        clock_offset_max: config.networking.max_clock_offset,
        ..MetadataOptions::default()
    }
}

fn provision(config: &Config) -> ProvisionSettings {
    ProvisionSettings { partitions: config.default_num_partitions, replication: config.default_replication }
}

/// Its entry in the list of nodes.
pub fn description(state: &NodeState) -> NodeDescription {
    let NodeState { config, ports, .. } = state;
    let advertised = |port| {
        let bound = ports.iter().find(|bound| bound.port == port);
        bound.map(|bound| bound.advertised.clone())
    };
    let node = advertised(Port::Node).unwrap_or_default();
    NodeDescription {
        cluster_name: config.cluster_name.clone(),
        name: config.node_name.clone(),
        address: host_and_port(&node).to_owned(),
        ingress_address: advertised(Port::Ingress),
        admin_address: advertised(Port::Admin),
        roles: config.roles.clone(),
        location: config.location.clone(),
    }
}

/// Whether the cluster has other members, or the configuration expects some. A single address can be another name for
/// this node, so it counts only until the node knows the members.
pub fn has_peers(state: &NodeState) -> bool {
    let nodes = match state.member.get() {
        Some(member) => Some(Arc::clone(&member.metadata.view().nodes)),
        None => state.server.get().map(MetadataServer::nodes),
    };
    match nodes.map_or(0, |nodes| nodes.members().count()) {
        0 => {
            let own = description(state).address;
            state.config.metadata_client.hosts_and_ports().iter().any(|address| *address != own)
        }
        members => members > 1 || state.config.metadata_client.addresses.len() > 1,
    }
}
