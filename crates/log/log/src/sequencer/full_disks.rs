//! How a [`Sequencer`] commits deletions when the disks of its log servers are full.
//!
//! A log server rejects records when little space is free, and keeps that space as a *reserve*. But deleting data also
//! takes a record, so the disks would stay full forever. If too few log servers have space for a write quorum, the
//! sequencer therefore lets the full ones use their reserve. In return, the leader accepts only deletions. Start at
//! [`Sequencer::lacks_space`].

use super::{Link, Replica, Sequencer};

impl Sequencer {
    /// Whether a commit needs a log server whose disk is full. While this is true, all appended records go to the
    /// reserve of that disk, so the leader must stop accepting commands that add data.
    pub fn lacks_space(&self) -> bool {
        let voters = || self.replicas.iter().filter(|replica| replica.votes() && replica.link != Link::Down);
        voters().any(|voter| voter.is_full) && voters().filter(|voter| !voter.is_full).count() < self.write_quorum
    }

    /// Whether the next append to `replica` may use the reserve of its disk. A replica that is catching up from a log
    /// server may not. It would spend the reserve on old records before it reaches the deletions.
    pub(super) fn may_use_reserve(&self, replica: &Replica) -> bool {
        replica.fetched.is_none() && self.lacks_space()
    }

    /// Asks the log servers with full disks for a reply. Otherwise, a leader that appends nothing would never learn
    /// that they have space again.
    pub(super) fn probe_full_disks(&mut self) {
        if self.lacks_space() {
            for replica in self.replicas.iter_mut().filter(|replica| replica.is_full) {
                replica.probe = true;
            }
        }
    }
}
