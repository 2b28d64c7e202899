//! Counts the leader changes of the metadata servers.

use abide_metadata::MetadataServer;
use metrics::counter;
use tokio_util::sync::CancellationToken;

/// Counts until the node stops. The loss of a leader counts when the next one is elected.
pub async fn count(server: MetadataServer, stop: CancellationToken) {
    let changes = counter!("abide_metadata_leader_changes_total");
    let mut leaders = server.leader();
    let mut last = *leaders.borrow_and_update();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            changed = leaders.changed() => if changed.is_err() {
                return;
            },
        }
        let leader = *leaders.borrow_and_update();
        if leader.is_some() && leader != last {
            changes.increment(1);
            last = leader;
        }
    }
}
