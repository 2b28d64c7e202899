//! Notices that this node has created a second cluster, so that its ingress can refuse calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_metadata::MetadataServer;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Metadata servers ask each other about their clusters this often.
const CONFLICTS_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps `is_outnumbered` up to date: whether this node has created a second cluster beside a larger one.
pub(crate) async fn watch(server: MetadataServer, is_outnumbered: Arc<AtomicBool>, stop: CancellationToken) {
    loop {
        is_outnumbered.store(server.conflicts().is_outnumbered, Ordering::Relaxed);
        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep(CONFLICTS_INTERVAL) => {}
        }
    }
}
