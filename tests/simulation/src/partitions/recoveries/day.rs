//! What goes wrong in one seed, and what its operator decides. Start at [`Day::new`].

use crate::partitions::shape::Shape;
use crate::random::Random;

/// The choices that affect a whole run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Day {
    pub(super) cause: Cause,
    pub(super) backups: Backups,
    /// Whether the operator follows a recommendation to restore. Otherwise the recovery is confirmed all the same.
    pub(super) restores: bool,
    /// Whether nodes get new addresses before the command.
    pub(super) moves_before: bool,
    /// Whether nodes get new addresses while it runs.
    pub(super) moves_during: bool,
}

/// Why the cluster needs a recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// Nodes lose their disks.
    LostDisks,
    /// The directories of all nodes are put back from copies of different moments.
    OldCopies,
    /// Nodes are off, and return with their disks after the recovery.
    Absence,
}

/// When the schedule of backups is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Backups {
    Never,
    /// While all nodes run.
    Early,
    /// So late that the metadata which survives does not know it.
    Late,
}

impl Day {
    pub(super) fn new(seed: u64, shape: &Shape) -> Self {
        let random = Random::new(seed, "day");
        let servers = shape.metadata_servers().len();
        let cause = match random.index(8) {
            // Only a second metadata server can notice an old copy; see `docs/operate/recovery.md`.
            3..6 if servers > 1 => Cause::OldCopies,
            6.. if shape.roles.len() > 1 => Cause::Absence,
            _ => Cause::LostDisks,
        };
        let backups = match random.index(5) {
            0..2 => Backups::Never,
            // A smaller cluster cannot set a schedule while a metadata server is down.
            4 if servers > 2 || cause == Cause::OldCopies => Backups::Late,
            _ => Backups::Early,
        };
        Self {
            cause,
            backups,
            restores: random.chance(0.5),
            moves_before: random.chance(0.3),
            moves_during: random.chance(0.25),
        }
    }
}
