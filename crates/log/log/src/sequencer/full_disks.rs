//! How a [`Sequencer`] commits deletions when the disks of its log servers are full.
//!
//! A log server rejects records when little space is free, and keeps the rest as a reserve. Data is deleted by a record
//! too, so the disks would stay full forever. If the log servers with space are too few for a write quorum, the
//! sequencer therefore lets the others use their reserve. In return, its leader accepts only deletions. Start at
//! [`Sequencer::lacks_space`].

use super::{Link, Replica, Sequencer};

impl Sequencer {
    /// Whether a commit needs a log server whose disk is full. While this is true, all appended records go to the
    /// reserve of that disk, so the leader must stop accepting commands that add data.
    pub fn lacks_space(&self) -> bool {
        let voters = || self.replicas.iter().filter(|it| it.votes() && it.link != Link::Down);
        voters().any(|it| it.is_full) && voters().filter(|it| !it.is_full).count() < self.write_quorum
    }

    /// Whether the next append to `replica` may use its reserve. A replica that is far behind would use it up for old
    /// records before it reaches the deletions.
    pub(super) fn may_use_reserve(&self, replica: &Replica) -> bool {
        replica.caught_up.is_none() && self.lacks_space()
    }

    /// Asks the full log servers for a reply. A leader that appends nothing would not learn that they have space again.
    pub(super) fn probe_full_disks(&mut self) {
        if self.lacks_space() {
            for replica in self.replicas.iter_mut().filter(|it| it.is_full) {
                replica.probe = true;
            }
        }
    }
}
