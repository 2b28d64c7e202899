//! Checks that a log server has a promise on its disk at the moment at which it makes the promise.
//!
//! A forgotten fence does harm only after a rare series of faults. An audit does not wait for those: it copies what the
//! disk has synced, starts a second log server on the copy, and asks that one. Start at [`Audit::fence`].

use std::path::Path;
use std::sync::Arc;

use abide_log::{AppendOutcome, AppendReply, FenceRequest, LocalLog as _, TailReply};
use abide_log_server::LogServer;
use abide_types::{NodeId, PartitionId, error_chain};

use super::platform;
use crate::disk::Disk;
use crate::process::Process;
use crate::random::Random;
use crate::world::World;

/// The shares of the replies that are audited, because a start of a log server is expensive.
const FENCES_SHARE: f64 = 0.05;
const APPENDS_SHARE: f64 = 0.001;

/// Audits the replies of one log server.
#[derive(Clone)]
pub(super) struct Audit {
    pub(super) node: NodeId,
    pub(super) disk: Disk,
    pub(super) world: World,
    pub(super) random: Arc<Random>,
}

impl Audit {
    /// The log server has answered a fence, so it must reject lower epochs for ever.
    pub(super) fn fence(&self, request: &FenceRequest) {
        let epoch = request.epoch;
        if self.random.chance(FENCES_SHARE) {
            self.check(request.partition, format!("the fence of {epoch}"), move |stored| stored.promised >= epoch);
        }
    }

    /// The log server has answered an append. It may drop the records only for a trim or for a later epoch.
    pub(super) fn append(&self, reply: &AppendReply) {
        let epoch = reply.epoch;
        if let AppendOutcome::Stored { tail } = reply.outcome
            && self.random.chance(APPENDS_SHARE)
        {
            self.check(reply.partition, format!("the records of {epoch} below {tail}"), move |stored| {
                let has_records = stored.segments.iter().any(|segment| segment.epoch == epoch && segment.tail >= tail);
                has_records || stored.trimmed >= tail || stored.promised > epoch
            });
        }
    }

    fn check(&self, log: PartitionId, promise: String, is_kept: impl FnOnce(&TailReply) -> bool + Send + 'static) {
        let Self { node, disk, world, random } = self.clone();
        let copy = Disk::new(random.bits(), "audit");
        copy.restore(disk.copy());
        let process = Process::new(node);
        let options = platform::options(&copy, &process, &random, Arc::new(|| {}));
        tokio::spawn(async move {
            match LogServer::start(Path::new("/log"), options).await.map(|server| server.tail(log)) {
                Ok(stored) if is_kept(&stored) => {}
                Ok(stored) => world.fail(format!("{node} has acknowledged {promise}, but its disk has {stored:?}")),
                Err(error) => world.fail(format!("{node} could not start after a crash now: {}", error_chain(&error))),
            }
            process.kill();
        });
    }
}
