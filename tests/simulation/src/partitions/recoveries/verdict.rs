//! Compares the result of a recovery with the copies and backups that existed. Start at [`Verdict::of_recovery`].
//!
//! - Each log keeps all records that the remaining copies had.
//! - A restore is recommended if a backup has further records, and only then.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_log::RecoveryMark;
use abide_metadata::View;
use abide_types::PartitionId;

use super::archive::Backup;
use super::day::{Cause, Day};
use super::operator::Notes;
use super::remains::{Remains, chain};
use crate::coverage;
use crate::partitions::workload::orders::Acknowledged;
use crate::situation::Situation;
use crate::world::Violation;

/// The evidence of one run.
pub(super) struct Verdict<'a> {
    pub(super) day: Day,
    /// The metadata after the command.
    pub(super) view: Arc<View>,
    pub(super) remains: &'a BTreeMap<PartitionId, Remains>,
    pub(super) notes: Notes,
    /// If a copy of a directory is later than all metadata, nothing may prove the history of its stores.
    pub(super) has_latest_metadata: bool,
    /// The orders that were acknowledged before the loss.
    pub(super) before: Vec<Acknowledged>,
}

/// What must still exist when the run ends.
pub(super) struct Kept {
    pub(super) orders: Vec<Acknowledged>,
    pub(super) backups: Vec<Backup>,
}

impl Verdict<'_> {
    /// Judges a recovery that the operator has confirmed.
    pub(super) fn of_recovery(mut self) -> Result<Kept, Violation> {
        for (partition, remains) in self.remains {
            let kept = match self.recoveries(*partition).iter().map(|mark| mark.at).min() {
                Some(kept) => kept,
                None if self.day.cause == Cause::OldCopies => remains.end(),
                None => continue,
            };
            let may_lack_proof = !self.has_latest_metadata || remains.end_of_replicas() <= kept;
            let is_announced = may_lack_proof && self.notes.rejected_offers.contains(partition);
            if kept < remains.end() && !is_announced {
                return Err(Violation(format!(
                    "partition {partition} has kept the records below {kept} of {remains:?}"
                )));
            }
            self.before.retain(|order| order.partition != *partition || order.by < kept);
        }
        let ahead: Vec<Backup> =
            self.notes.beside_plan.iter().filter(|backup| self.is_ahead(backup)).cloned().collect();
        match (&self.notes.recommended, ahead.last()) {
            (Some(recommended), _) => self.check_recommendation(recommended)?,
            (None, Some(backup)) => {
                return Err(Violation(format!("{backup:?} has lost records, but no plan has recommended it")));
            }
            (None, None) => {}
        }
        if self.remains.keys().any(|partition| !self.recoveries(*partition).is_empty()) {
            self.count_recovery(&ahead);
        }
        Ok(Kept { orders: self.before, backups: ahead })
    }

    /// Judges the recommendation of a backup that the operator is about to restore.
    pub(super) fn of_restore(mut self, backup: &Backup) -> Result<Kept, Violation> {
        self.check_recommendation(backup)?;
        for &partition in self.remains.keys() {
            // An interrupted command can have recovered a log before the backup was taken.
            let earlier = self.recoveries(partition).into_iter().filter(|mark| !backup.precedes(partition, mark));
            let kept = earlier.map(|mark| mark.at).fold(backup.end(partition), Ord::min);
            self.before.retain(|order| order.partition != partition || order.by < kept);
        }
        coverage::reach(Situation::RestoredBackup);
        Ok(Kept { orders: self.before, backups: vec![backup.clone()] })
    }

    fn check_recommendation(&self, backup: &Backup) -> Result<(), Violation> {
        if self.remains.iter().any(|(partition, remains)| backup.end(*partition) > remains.end()) {
            return Ok(());
        }
        Err(Violation(format!("the plan recommends {backup:?}, although the nodes have {:?}", self.remains)))
    }

    fn is_ahead(&self, backup: &Backup) -> bool {
        let mut partitions = self.remains.keys();
        partitions.any(|&partition| self.recoveries(partition).iter().any(|mark| backup.is_ahead_of(partition, mark)))
    }

    fn recoveries(&self, partition: PartitionId) -> Vec<RecoveryMark> {
        chain(&self.view, partition).recoveries().to_vec()
    }

    fn count_recovery(&self, ahead: &[Backup]) {
        let situations = [
            (Situation::LostDisks, self.day.cause == Cause::LostDisks),
            (Situation::OldCopies, self.day.cause == Cause::OldCopies),
            (Situation::MovedBefore, self.day.moves_before),
            (Situation::BackupAhead, !ahead.is_empty()),
            (Situation::BackupBehind, ahead.is_empty() && !self.notes.beside_plan.is_empty()),
        ];
        for (situation, is_reached) in situations {
            if is_reached {
                coverage::reach(situation);
            }
        }
    }
}
