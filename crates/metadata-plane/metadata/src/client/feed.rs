//! Keeps the client's cached [`View`](crate::View) up to date.
//!
//! The changes come from the server in this process, or from the watch stream of another server. If that server fails
//! or loses contact with the majority, the client resumes at its last known version with another server. Start at
//! [`from_remote`].

use std::sync::Arc;
use std::time::Duration;

use abide_pacing::Backoff;
use abide_rpc::proto::metadata as pb;
use abide_types::Role;
use bytes::Bytes;

use super::route::Route;
use crate::documents::Versioned;
use crate::identify::{ask_all, identify_at};
use crate::server::Core;
use crate::succession::{Standpoint, has_replaced, superseded_by};
use crate::transport::request;
use crate::view::Change;

/// The client changes to another server after it has missed this many heartbeats of a watch stream.
const HEARTBEATS_MISSED_MAX: u32 = 3;

/// Updates the cache from the server in this process. While that server has no contact with a majority, watches the
/// other servers instead.
pub(crate) async fn from_local(core: Arc<Core>, route: Arc<Route>) {
    let mut applied = core.shared.applied();
    loop {
        applied.borrow_and_update();
        advance(&route, &core);
        tokio::select! {
            biased;
            changed = applied.changed() => if changed.is_err() { return },
            () = core.wait_until_out_of_contact() => {
                tracing::warn!("the local metadata server has no contact to a majority; watching others");
                tokio::select! {
                    biased;
                    () = core.wait_until_current() => {}
                    () = from_remote(Arc::clone(&route)) => {}
                }
            }
        }
    }
}

/// Updates the cache with all changes that the server in this process has applied.
pub(crate) fn advance(route: &Route, core: &Core) {
    route.view.send_if_modified(|view| {
        let change = core.shared.read(|state| state.changes_since(view.version));
        match change {
            Some(change) => {
                *view = Arc::new(view.with(&change));
                true
            }
            None => false,
        }
    });
}

/// Updates the cache from other servers, one at a time.
pub(crate) async fn from_remote(route: Arc<Route>) {
    let mut backoff = Backoff::new(route.options.retry_pause_min, route.options.retry_pause_max);
    loop {
        for address in route.addresses() {
            match follow(&route, &address).await {
                Ok(()) => backoff.reset(),
                Err(detail) => {
                    tracing::debug!(address, detail, "cannot watch metadata server");
                    check_superseded(&route, &address).await;
                }
            }
        }
        backoff.wait().await;
    }
}

/// Sets [`Route::superseded`] if the server at `address` belongs to a cluster that was recovered without this client, and
/// if the other servers confirm that.
async fn check_superseded(route: &Route, address: &str) {
    let message = pb::IdentifyRequest::default();
    let reply = identify_at(&route.channels, address, 0, message, route.options.attempt_timeout).await;
    if reply.is_ok_and(|reply| has_replaced(&reply.former, route.fingerprint))
        && let Some(successor) = find_successor(route).await
    {
        route.superseded.send_replace(Some(superseded_by(&successor)));
    }
}

/// Asks all servers of `route` whether a recovery has replaced its cluster.
pub(super) async fn find_successor(route: &Route) -> Option<pb::RecoveredCluster> {
    let addresses = route.addresses().into_iter().collect();
    let message = |_: &str| pb::IdentifyRequest::default();
    let answers = ask_all(&route.channels, &route.options, addresses, message, route.options.attempt_timeout).await;
    let view = route.view.borrow().clone();
    let servers = view.nodes.with_role(Role::MetadataServer);
    let standpoint = Standpoint {
        fingerprint: route.fingerprint,
        node: route.local.as_ref().and_then(|core| core.node()),
        servers: servers.map(|(node, entry)| (node, entry.address.clone())).collect(),
    };
    standpoint.successor(&answers)
}

/// Follows one server until the stream ends. Returns an error if the stream did not start.
async fn follow(route: &Route, address: &str) -> Result<(), String> {
    let timeout = route.options.attempt_timeout;
    let mut client = route.channels.metadata(address).await?;
    let message = pb::WatchRequest { from_version: route.view.borrow().version };
    let mut request = request(message, route.fingerprint, timeout);
    // The stream has no deadline. Keep-alive detects a failed server.
    request.metadata_mut().remove("grpc-timeout");
    let opened = abide_clock::timeout(timeout, client.watch(request))
        .await
        .map_err(|_| format!("timed out after {timeout:?}"))
        .and_then(|opened| opened.map_err(|status| status.message().to_owned()));
    let mut changes = match opened {
        Ok(opened) => opened.into_inner(),
        Err(detail) => {
            route.channels.forget(address);
            return Err(detail);
        }
    };
    // The first message can have the whole state, so it has no deadline.
    let mut message = changes.message().await;
    loop {
        let reply = match message {
            Ok(Some(reply)) => reply,
            Ok(None) => return Ok(()),
            Err(status) => {
                route.channels.forget_if_broken(address, &status);
                tracing::debug!(address, %status, "the metadata stream failed");
                return Ok(());
            }
        };
        let silence_max = Duration::from_millis(reply.heartbeat_ms.into()) * HEARTBEATS_MISSED_MAX;
        apply(route, reply);
        let Ok(next) = abide_clock::timeout(silence_max, changes.message()).await else {
            tracing::info!(address, "the metadata server is silent; watching another one");
            return Ok(());
        };
        message = next;
    }
}

fn apply(route: &Route, reply: pb::WatchReply) {
    let change = Change {
        version: reply.version,
        full: reply.full,
        documents: reply
            .documents
            .into_iter()
            .map(|document| {
                // A small document would otherwise keep the stream's buffer alive, which is as large as the schema.
                let value = Bytes::copy_from_slice(&document.value);
                let stored = Versioned { version: document.version, value };
                (document.key, stored)
            })
            .collect(),
        deleted: reply.deleted,
    };
    route.view.send_if_modified(|view| {
        // A correct server sends no old changes. Ignore them from others.
        if change.version <= view.version {
            return false;
        }
        *view = Arc::new(view.with(&change));
        true
    });
}
