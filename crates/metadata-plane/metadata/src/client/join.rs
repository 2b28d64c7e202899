//! Registers the start of a node. Start at [`join_with_retries`].

use std::sync::Arc;
use std::time::Duration;

use abide_pacing::jittered;
use abide_rpc::proto::metadata as pb;
use abide_rpc::proto::metadata::join_refusal::Reason;
use abide_types::NodeId;

use super::feed::find_successor;
use super::operations::{Join, Joined, Read};
use super::route::{CallError, Route};
use crate::documents::keys;
use crate::errors::JoinError;
use crate::options::{MetadataOptions, NodeDescription};
use crate::server::Core;
use crate::transport::{Channels, host_and_port};

/// Interval of the log message while a node waits for its cluster.
const WAITING_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// How often a waiting node asks whether its cluster was recovered.
const SUCCESSOR_INTERVAL: Duration = Duration::from_secs(1);

/// The request to register the start of `node`.
fn join_request(node: &NodeDescription, identity: Option<&pb::IdentityRecord>) -> pb::JoinRequest {
    pb::JoinRequest {
        cluster_name: node.cluster_name.clone(),
        name: node.name.clone(),
        address: host_and_port(&node.address).to_owned(),
        ingress_address: node.ingress_address.clone().unwrap_or_default(),
        admin_address: node.admin_address.clone().unwrap_or_default(),
        roles: node.roles.iter().map(ToString::to_string).collect(),
        location: node.location.clone(),
        node: identity.map_or(0, |identity| identity.node),
        directory: identity.map_or(0, |identity| identity.directory),
        generation_min: identity.map_or(0, |identity| identity.generation),
        former_directory: 0,
    }
}

/// Registers the start of a node, and retries until a server accepts or rejects it. Returns the node's identity and the
/// version of the metadata that contains the registration.
async fn join_with_retries(route: &Route, join: pb::JoinRequest) -> Result<(Joined, u64), JoinError> {
    let name = join.name.clone();
    let join = Join(join);
    loop {
        match route.call(&join, WAITING_LOG_INTERVAL).await {
            Ok(Ok(joined)) => return Ok(joined),
            Ok(Err(refusal)) => return Err(refused(refusal, name)),
            Err(CallError::Refused { address, detail }) => {
                return Err(JoinError::Refused { address, detail });
            }
            Err(CallError::NotDone(detail) | CallError::Unknown(detail)) => {
                tracing::warn!(detail, "waiting for the cluster");
                route.options.join_errors.send_replace(Some(detail));
                abide_clock::sleep(jittered(route.options.retry_pause_max, 0.5..1.0)).await;
            }
        }
    }
}

fn refused(refusal: pb::JoinRefusal, name: String) -> JoinError {
    let node = NodeId(refusal.node);
    match refusal.reason() {
        Reason::OtherCluster => JoinError::OtherCluster { detail: refusal.detail },
        Reason::NameTaken => JoinError::NameTaken { name, node },
        Reason::Removed => JoinError::Removed { node },
        Reason::Invalid | Reason::Unknown => JoinError::Invalid(refusal.detail),
    }
}

/// Registers the start of a node without a metadata server, like [`join_with_retries`].
///
/// A node with data joins only its own cluster, or one that has replaced it. Another cluster at a listed address, such as
/// a restored one, would otherwise get a member that can never serve it.
pub(super) async fn join_without_server(
    options: &MetadataOptions,
    channels: &Arc<Channels>,
    node: &NodeDescription,
) -> Result<(Joined, u64), JoinError> {
    let route_to = |fingerprint| Route::new(options.clone(), Arc::clone(channels), fingerprint, None);
    let Some(mut fingerprint) = options.data_fingerprint else {
        return join_with_retries(&route_to(0), join_request(node, None)).await;
    };
    loop {
        let route = route_to(fingerprint);
        let successor = tokio::select! {
            biased;
            joined = join_with_retries(&route, join_request(node, None)) => match joined {
                Err(JoinError::Refused { address, .. }) => {
                    find_successor(&route).await.ok_or(JoinError::OtherData { address })?
                }
                joined => return joined,
            },
            successor = wait_for_successor(&route) => successor,
        };
        fingerprint = successor.fingerprint;
    }
}

async fn wait_for_successor(route: &Route) -> pb::RecoveredCluster {
    loop {
        if let Some(successor) = find_successor(route).await {
            return successor;
        }
        abide_clock::sleep(SUCCESSOR_INTERVAL).await;
    }
}

/// Registers the start of a node that has a metadata server, like [`join_with_retries`].
///
/// The attempt begins again if the identity of the server changes, for example because an operator provisions it.
/// Returns [`JoinError::Stopped`] if the server shuts down first.
pub(crate) async fn join_until_stopped(core: &Arc<Core>) -> Result<(Joined, u64), JoinError> {
    let mut stopping = core.stopping();
    let mut identities = core.identity_changes();
    loop {
        let identity = identities.borrow_and_update().clone();
        if identity.provisioning.is_some() {
            // Wait for a provisioning that is in progress, or complete one that was interrupted.
            let _guard = core.joining_lock.lock().await;
            if let Err(error) = core.finish_provisioning().await {
                tracing::warn!(%error, "provisioning is not complete; retrying");
                continue;
            }
        }
        let identity = identities.borrow_and_update().clone();
        let local = (identity.node != 0).then(|| Arc::clone(core));
        let route = Route::new(core.options.clone(), Arc::clone(&core.channels), identity.fingerprint, local);
        // Only the first registration replaces the former directory. A recovery can forget that registration, and its
        // only voter would then wait forever for the removal of its own vote.
        let former_directory = core.options.former_directory.filter(|_| identity.node == 0);
        let request = pb::JoinRequest {
            former_directory: former_directory.unwrap_or(0),
            ..join_request(&core.description, Some(&identity))
        };
        let join = async {
            if identity.node != 0 {
                core.wait_until_checked().await?;
            }
            join_with_retries(&route, request).await
        };
        tokio::select! {
            joined = join => return joined,
            _ = identities.changed() => {}
            _ = stopping.wait_for(|stopping| *stopping) => return Err(JoinError::Stopped),
        }
    }
}

/// Whether the other servers have a leader and a majority without this one, which a linearizable read proves. The
/// caller must ensure that `core` refuses all requests, so that it cannot be part of that majority.
pub(crate) async fn has_majority_without(core: &Core) -> bool {
    let options = MetadataOptions { addresses: core.other_addresses(), ..core.options.clone() };
    let route = Route::new(options, Arc::clone(&core.channels), core.fingerprint(), None);
    let read = Read::new(keys::CLUSTER, &[]);
    route.call(&read, core.options.attempt_timeout).await.is_ok()
}
