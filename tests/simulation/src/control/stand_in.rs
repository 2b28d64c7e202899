//! The data plane of the scenario `control`. It has connections and a controller, but its replicas only pretend to take
//! over, so that a seed is cheap.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use abide_clock::sleep;
use abide_controller::{Controller, ControllerParts, ReplicaReport};
use abide_log::LogClient;
use abide_metadata::{Metadata, NodeEntry, NodeState as Membership, Txn};
use abide_node_member::controller_options;
use abide_node_operations::services::peer::PeerService;
use abide_node_status::peer_calls;
use abide_node_status::state::{Member, Phase};
use abide_processor::SnapshotOptions;
use abide_rpc::{Fabric, Identity, Peer, Service};
use abide_types::Role;
use futures::future::BoxFuture;

use super::checks::Checks;
use super::node::{DataPlane, JoinedProcess, Program, REGISTER};
use super::takeover::{Takeover, open_replicas};
use super::transport::WeakTransport;

/// How often a node reports its replicas.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// How often each node changes the register.
const REGISTER_INTERVAL: Duration = Duration::from_millis(500);

/// A data plane without data and clients.
pub(super) struct StandIn;

impl DataPlane for StandIn {
    fn snapshot_options(&self) -> SnapshotOptions {
        // The default folder belongs to other programs on this machine.
        SnapshotOptions { staging: PathBuf::new(), ..SnapshotOptions::default() }
    }

    fn run(&self, process: JoinedProcess) -> BoxFuture<'static, String> {
        Box::pin(run(process))
    }

    fn on_killed(&self) {}

    fn close_connections(&self) {}

    fn wipe(&self) {}
}

async fn run(process: JoinedProcess) -> String {
    let program = &process.program;
    let member = process.state.member.get_or_init(|| member(&process));
    process.state.enter(Phase::Alive);
    let work = async {
        tokio::join!(
            biased;
            program.accept(member),
            lead(program, member),
            report_replicas(member),
            use_register(&member.metadata, &program.checks),
        )
    };
    tokio::select! {
        biased;
        () = connect(member) => {}
        _ = work => {}
    }
    "the process was replaced, or its metadata client has ended".to_owned()
}

/// Creates the connections and the controller of the process, and lets it answer other nodes.
fn member(process: &JoinedProcess) -> Member {
    let JoinedProcess { program, state, metadata, joined, .. } = process;
    let identity = Identity { fingerprint: joined.fingerprint, node: joined.node, generation: joined.generation };
    let fabric = Fabric::new(identity, program.fabric_options());
    fabric.register(Service::Cluster, PeerService::new(state));
    let parts =
        ControllerParts { metadata: metadata.clone(), server: state.server.get().cloned(), peers: fabric.clone() };
    Member {
        joined: *joined,
        metadata: metadata.clone(),
        controller: Controller::start(parts, controller_options(&state.config)),
        log: LogClient::new(joined.node, WeakTransport::of(&fabric), None),
        fabric,
        log_server: None,
        stores: None,
        processors: OnceLock::new(),
        invoker: OnceLock::new(),
        kafka: OnceLock::new(),
        sql: OnceLock::new(),
    }
}

/// Connects to the nodes in the metadata. Returns if this node was removed, or if a later start of it was
/// registered.
async fn connect(member: &Member) {
    let own = member.incarnation();
    let fabric = &member.fabric;
    let mut views = member.metadata.watch();
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        let registered = view.nodes.nodes.get(&own.node);
        if registered.is_some_and(|entry| own.generation < entry.generation || entry.state == Membership::Removed) {
            return;
        }
        let peer = |entry: &NodeEntry| Peer { address: entry.address.clone(), generation: entry.generation };
        let members = view.nodes.members();
        fabric.set_peers(members.map(|(node, entry)| (node, peer(entry))).collect());
        if views.changed().await.is_err() {
            return;
        }
    }
}

/// Takes over each partition that this node is selected to lead.
async fn lead(program: &Program, member: &Member) {
    let mut views = member.metadata.watch();
    let mut led = BTreeMap::new();
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        for (partition, entry) in &view.partition_table.partitions {
            let is_new = led.get(partition) != Some(&entry.epoch);
            if entry.leader == Some(member.incarnation()) && is_new && !program.is_idle {
                led.insert(*partition, entry.epoch);
                let takeover = Takeover {
                    partition: *partition,
                    entry: entry.clone(),
                    own: member.incarnation(),
                    metadata: member.metadata.clone(),
                    checks: program.checks.clone(),
                };
                tokio::spawn(takeover.run());
            }
        }
        if views.changed().await.is_err() {
            return;
        }
    }
}

/// Reports to the controllers that all replicas of open segments have caught up.
async fn report_replicas(member: &Member) {
    loop {
        let view = member.metadata.view();
        let report = ReplicaReport { caught_up: open_replicas(&view, member.joined.node), ..ReplicaReport::default() };
        let servers = view.nodes.with_role(Role::MetadataServer);
        let notice = peer_calls::replicas_notice(&report);
        peer_calls::send_notice(&member.fabric, servers.map(|(node, _)| node), notice);
        sleep(REPORT_INTERVAL).await;
    }
}

/// Replaces a value again and again by compare-and-set.
async fn use_register(metadata: &Metadata, checks: &Checks) {
    loop {
        let begun = checks.begin_read();
        if let Ok(found) = metadata.read(REGISTER).await {
            let version = found.map_or(0, |found| found.version);
            checks.end_read(begun, version);
            let txn = Txn::new().expect(REGISTER, version);
            if let Ok(next) = metadata.commit(txn.put(REGISTER, version.to_string())).await {
                checks.replaced(version, next);
            }
        }
        sleep(REGISTER_INTERVAL).await;
    }
}
