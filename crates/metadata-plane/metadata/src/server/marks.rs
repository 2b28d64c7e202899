//! Stores and exchanges the marks of [`super::progress`], and acts if a directory has gone back in time.
//!
//! An outdated server waits until a majority exists without it, and then fails, so that its node starts with empty
//! stores. Until then its data may be the best that is left. Start at [`Core::compare_marks`].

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

/// How often a server counts up. A copy of its directory is recognized if it is older than twice this time.
pub(super) const MARK_INTERVAL: Duration = Duration::from_secs(1);
/// The same for a server without others, which only records the time.
const ALONE_INTERVAL: Duration = Duration::from_secs(60);
/// How long a registered server waits for the leader's entries. They show that the leader has seen its marks.
const LEADER_WAIT: Duration = Duration::from_millis(1500);

/// Reads the progress of a directory and adds this start.
pub(super) fn load(database: &Database, directory: u64) -> io::Result<Progress> {
    let decode = |bytes: &[u8]| Ok(pb::ProgressRecord::decode(bytes)?);
    let record = database.value(Key::Progress, decode)?.unwrap_or_default();
    let id = abide_clock::random::bits();
    Ok(Progress::begin(directory, record, id))
}

/// Counts up from the registration on. Ends with the server.
pub(super) async fn count(core: Arc<Core>) {
    let _ = core.registered.subscribe().wait_for(|it| *it).await.map(drop);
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

    /// Handles the marks of another server. Those of earlier versions are empty.
    pub(super) fn compare_marks(&self, peer: u32, marks: &pb::Marks) -> Memory {
        if marks.memory() == Memory::Diverged {
            self.fail(ServerFailure::Diverged { node: NodeId(peer) });
        }
        let mut memory = Memory::Unchecked;
        self.progress.send_modify(|progress| memory = progress.compare(peer, marks));
        memory
    }

    /// Whether raft may exchange messages with a server.
    pub(super) fn admits(&self, peer: u64) -> bool {
        let peer = u32::try_from(peer).unwrap_or(0);
        self.failure().borrow().is_none() && self.progress.borrow().admits(peer)
    }

    /// Waits until the other servers had time to say that this directory is outdated. Never returns if it is.
    pub(crate) async fn wait_until_checked(&self) -> Result<(), JoinError> {
        let mut progress = self.progress.subscribe();
        let _ = progress.wait_for(Progress::may_register).await.map(drop);
        let failure = self.failure().borrow().clone();
        match failure {
            None => Ok(()),
            Some(ServerFailure::Removed { node }) => Err(JoinError::Removed { node }),
            Some(_) => std::future::pending().await,
        }
    }

    /// Records that the node serves after its registration in this `version`. Never returns if it must not.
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

    /// Fails the server if another one knows a later state of it, as soon as the others can continue without it.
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
            "another node knows a later state of this data directory; waiting for a majority without it, or for `abidectl recover metadata`"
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
