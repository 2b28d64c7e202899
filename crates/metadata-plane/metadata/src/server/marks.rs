//! Stores and exchanges the marks of [`super::progress`], and acts if this server's directory has gone back in time.
//!
//! An outdated server waits until the other servers have a majority without it. It then fails, so that its node
//! restarts with an empty log. It does not fail earlier, because its data may be the best that is left. Start at
//! [`Core::compare_marks`].

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use abide_clock::agreement::{self, ClockFault};
use abide_rpc::proto::metadata as pb;
use abide_rpc::proto::metadata::marks::Memory;
use abide_types::{NodeId, Timestamp};
use prost::Message as _;

use super::core::Core;
use super::progress::Progress;
use super::storage::{Database, Key};
use crate::errors::{JoinError, ServerFailure};

/// How often a server increases its counter and exchanges marks. A restored copy of its directory is detected if the
/// copy is older than twice this time.
pub(super) const MARK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a server stores its mark if it knows no other servers. The mark then serves only to record the time.
const ALONE_INTERVAL: Duration = Duration::from_secs(60);
/// How long a restarted server waits to receive its own registration through the Raft log before it serves. The arrival
/// of these entries shows that marks have been compared with the leader.
const LEADER_WAIT: Duration = Duration::from_millis(1500);

/// Reads the stored progress of a directory, and adds the current start with a random ID.
pub(super) fn load(database: &Database, directory: u64) -> io::Result<Progress> {
    let decode = |bytes: &[u8]| Ok(pb::ProgressRecord::decode(bytes)?);
    let record = database.value(Key::Progress, decode)?.unwrap_or_default();
    let id = abide_clock::random::bits();
    Ok(Progress::begin(directory, record, id))
}

/// Increases and stores this server's counter periodically, from its registration until it stops.
pub(super) async fn count(core: Arc<Core>) {
    let _ = core.registered.subscribe().wait_for(|is_registered| *is_registered).await.map(drop);
    let mut stored_at = abide_clock::now();
    loop {
        abide_clock::sleep(MARK_INTERVAL).await;
        if core.addresses.all().len() > 1 || stored_at + ALONE_INTERVAL <= abide_clock::now() {
            stored_at = abide_clock::now();
            if let Err(error) = core.store_mark().await {
                tracing::debug!(%error, "cannot store the progress of the metadata server");
            }
        }
    }
}

impl Core {
    /// The marks for a message to another server.
    pub(super) fn marks(&self, memory: Memory) -> pb::Marks {
        let node = self.node().map_or(0, |node| node.0);
        self.progress.borrow().marks(node, memory)
    }

    /// Compares the marks of `peer` with this directory, and returns the result for the reply. Fails this server if
    /// `peer` reports that it has diverged.
    pub(super) fn compare_marks(&self, peer: u32, marks: &pb::Marks) -> Memory {
        if marks.memory() == Memory::Diverged {
            self.fail(ServerFailure::Diverged { node: NodeId(peer) });
        }
        let mut memory = Memory::Unchecked;
        self.progress.send_modify(|progress| memory = progress.compare(peer, marks));
        memory
    }

    /// Whether Raft may exchange messages with `peer`. It may not after this server has failed, while it is in quarantine, or
    /// while its directory may be outdated.
    pub(super) fn admits(&self, peer: u64) -> bool {
        let peer = u32::try_from(peer).unwrap_or(0);
        self.failure().borrow().is_none() && self.is_cleared() && self.progress.borrow().admits(peer)
    }

    /// Waits until the other servers have had a chance to report that this directory is outdated. Returns an error if
    /// the node was removed. Never returns if the directory is outdated or the server has failed for another reason.
    pub(crate) async fn wait_until_checked(&self) -> Result<(), JoinError> {
        self.wait_until_cleared().await;
        let mut progress = self.progress.subscribe();
        let _ = progress.wait_for(Progress::may_register).await.map(drop);
        let failure = self.failure().borrow().clone();
        match failure {
            None => Ok(()),
            Some(ServerFailure::Removed { node }) => Err(JoinError::Removed { node }),
            Some(_) => std::future::pending().await,
        }
    }

    /// Records durably that the node begins to serve, and starts the agreement on the time. `version` is the version of
    /// the metadata that contains its registration. Never returns if the directory is outdated or the server has
    /// failed.
    pub(crate) async fn begin_to_serve(&self, version: u64) -> Result<(), JoinError> {
        if self.progress.borrow().is_in_doubt() {
            let mut applied = self.shared.applied();
            let arrived = applied.wait_for(|applied| version <= *applied);
            let _ = abide_clock::timeout(LEADER_WAIT, arrived).await.map(drop);
        }
        let mut may_serve = false;
        self.progress.send_modify(|progress| may_serve = progress.join());
        if !may_serve || self.failure().borrow().is_some() {
            std::future::pending::<()>().await;
        }
        let last_run = self.progress.borrow().last_run_ms();
        let last_run = (last_run > 0).then(|| UNIX_EPOCH + Duration::from_millis(last_run));
        agreement::begin(self.options.clock_offset_max, last_run);
        let stored = self.store_mark().await;
        Ok(stored.map_err(|error| self.database.start_error(&error))?)
    }

    /// Fails this server if its directory is outdated and the other servers have a majority without it. In that case,
    /// the call never returns.
    pub(super) async fn end_if_outdated(&self) {
        let Some(witness) = self.progress.borrow().outdated_by().map(NodeId) else {
            return;
        };
        if crate::client::has_majority_without(self).await {
            let directory = self.identity().directory;
            self.fail(ServerFailure::Outdated { directory, witness });
            return std::future::pending().await;
        }
        tracing::warn!(
            %witness,
            "another node knows a later state of this data directory; waiting for a majority without it, \
             or for `abidectl recover`"
        );
    }

    async fn store_mark(&self) -> io::Result<()> {
        let time: SystemTime = abide_clock::time_of_day();
        let is_trusted = matches!(agreement::fault(), None | Some(ClockFault::Wrong { .. }));
        let mut record = pb::ProgressRecord::default();
        self.progress.send_modify(|progress| {
            record = progress.advance(Timestamp::from_system(time).0, is_trusted);
        });
        self.database.put_durably(Key::Progress, record.encode_to_vec()).await?;
        self.progress.send_modify(|progress| progress.stored(&record));
        Ok(())
    }
}
