//! Keeps a server with a new directory from starting elections while it receives the old part of the Raft log.
//!
//! A server that replaces an outdated directory keeps its node ID. Old entries therefore name it as a voter, and the
//! first entries may name it as the only voter. If it acted on them, it would elect itself and overwrite the history of
//! the cluster. Start at [`Core::is_replaying`].

use openraft::async_runtime::WatchReceiver;

use super::core::{Core, Raft};
use super::storage::Key;
use crate::errors::StartError;

impl Core {
    /// Durably records the `index` of this directory's first registration.
    pub(crate) async fn joined_at(&self, fingerprint: u64, index: u64) -> Result<(), StartError> {
        let value = [fingerprint.to_be_bytes(), index.to_be_bytes()].concat();
        let stored = self.database.put_durably(Key::Joined, value).await;
        stored.map_err(|error| self.database.start_error(&error))
    }

    /// Returns the log index of this directory's first registration. Returns 0 if the directory created the cluster, or
    /// if a recovery has replaced the log since.
    fn first_index(&self) -> Result<u64, StartError> {
        let value = self.database.value(Key::Joined, |bytes| Ok(bytes.to_vec()));
        let value = value.map_err(|error| self.database.start_error(&error))?;
        let index = value
            .as_deref()
            .and_then(|value| value.strip_prefix(&self.fingerprint().to_be_bytes()))
            .and_then(|index| index.try_into().ok());
        Ok(index.map_or(0, u64::from_be_bytes))
    }

    /// Whether the log still ends before the first registration of this directory. The memberships in that part of the
    /// log do not apply to this directory. Also returns `true` if the index cannot be read.
    pub(super) fn is_replaying(&self, raft: &Raft) -> bool {
        let last = raft.metrics().borrow_watched().last_log_index;
        !self.first_index().is_ok_and(|first| first <= last.unwrap_or(0))
    }
}

/// Waits until the replay has ended. Returns false if raft has stopped.
pub(super) async fn wait_for_end(core: &Core, raft: &Raft) -> bool {
    let mut metrics = raft.metrics();
    while core.is_replaying(raft) {
        if metrics.changed().await.is_err() {
            return false;
        }
    }
    true
}
