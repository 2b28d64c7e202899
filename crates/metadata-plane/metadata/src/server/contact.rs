//! Tells whether this server is in contact with a majority. Otherwise its state may be outdated, and
//! its watchers should use another server. Start at [`Core::is_current`].

use abide_clock::{Instant, sleep_until};
use openraft::async_runtime::WatchReceiver;

use super::core::{Core, Raft};

impl Core {
    /// Records that a message has just arrived from a leader that is itself in contact with a majority.
    pub(super) fn renew_contact(&self) {
        *self.last_contact.lock() = abide_clock::now();
    }

    /// Whether this server had contact with a majority within the last election timeout.
    pub(crate) fn is_current(&self) -> bool {
        abide_clock::now() < self.current_until()
    }

    /// Waits until this server has lost contact.
    pub(crate) async fn wait_until_out_of_contact(&self) {
        while self.is_current() {
            sleep_until(self.current_until()).await;
        }
    }

    /// Waits until this server is in contact with a majority again. It polls, because there is no single event for this
    /// on both followers and leaders.
    pub(crate) async fn wait_until_current(&self) {
        while !self.is_current() {
            abide_clock::sleep(self.options.heartbeat_interval).await;
        }
    }

    fn current_until(&self) -> Instant {
        let raft = self.raft().filter(Raft::is_leader);
        let contact = raft.and_then(|raft| confirmed_at(&raft));
        let contact = contact.unwrap_or_else(|| *self.last_contact.lock());
        contact + self.options.election_timeout_max
    }
}

/// Returns when a majority last acknowledged this leader, or `None` if that has not happened since its election. For
/// the only voter, returns the current time.
pub(super) fn confirmed_at(raft: &Raft) -> Option<Instant> {
    let server = raft.server_metrics().borrow_watched().clone();
    let mut voters = server.membership_config.voter_ids();
    if voters.all(|voter| voter == server.id) {
        return Some(abide_clock::now());
    }
    let confirmed = raft.data_metrics().borrow_watched().last_quorum_acked?;
    Some(confirmed.into_inner().0)
}
