//! Compares a plan with the latest backup, and decides what to recommend. Start at [`Advice::of`].
//!
//! A recovery never loads single partitions from a backup, because nothing proves that the backup belongs to their
//! history. If the backup has records that the plan loses, the operator has to choose between the two.

use abide_rpc::proto::recovery::{BackupsSurvey, FoundBackup, PartitionCopy, RecoveryPlan};

use crate::confirmation::changes;

/// What an operator should do with a plan.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Advice<'a> {
    /// Restore this backup instead, because it has records that the plan loses.
    Restore(&'a FoundBackup),
    /// Plan again with the copies that lack proof, unless data directories were put back. They get further than the
    /// plan, and at least one gets as far as the backup.
    AcceptUnproven {
        /// The backup to restore if those copies are not valid.
        otherwise: Option<&'a FoundBackup>,
    },
    /// Confirm the plan.
    Confirm,
}

impl<'a> Advice<'a> {
    /// The recommendation for `plan`.
    pub fn of(plan: &RecoveryPlan, backups: &'a BackupsSurvey) -> Self {
        let offered = changes(plan).filter_map(|partition| Some((partition.partition, partition.offered.as_ref()?)));
        let offered: Vec<(u32, &PartitionCopy)> = offered.collect();
        let Some(backup) = backups.latest.as_ref().filter(|backup| !Comparison::of(plan, backup).ahead.is_empty())
        else {
            return if offered.is_empty() { Self::Confirm } else { Self::AcceptUnproven { otherwise: None } };
        };
        // For example, snapshots are taken more often than backups. The next plan can still recommend the restore.
        let covers_backup =
            |(number, copy): &(u32, &PartitionCopy)| backup.ends.get(*number as usize) <= Some(&copy.reach);
        if offered.iter().any(covers_backup) {
            Self::AcceptUnproven { otherwise: Some(backup) }
        } else {
            Self::Restore(backup)
        }
    }
}

/// How a backup differs from the cluster after a recovery. Empty while the partitions are not examined.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// The partitions of which the backup has records that the plan loses.
    pub ahead: Vec<u32>,
    /// The number of those records.
    pub records_ahead: u64,
    /// The partitions of which the plan keeps records that the backup lacks.
    pub behind: Vec<u32>,
    /// The number of those records.
    pub records_behind: u64,
}

impl Comparison {
    /// Compares the end of each partition.
    pub fn of(plan: &RecoveryPlan, backup: &FoundBackup) -> Self {
        let mut comparison = Self::default();
        for (number, (kept, backed_up)) in (0..).zip(plan.ends.iter().zip(&backup.ends)) {
            // The copies of a partition that only waits may not be known yet.
            if backed_up > kept && changes(plan).any(|partition| partition.partition == number) {
                comparison.ahead.push(number);
                comparison.records_ahead += backed_up - kept;
            } else if kept > backed_up {
                comparison.behind.push(number);
                comparison.records_behind += kept - backed_up;
            }
        }
        comparison
    }
}

#[cfg(test)]
mod tests {
    use abide_rpc::proto::recovery::PartitionPlan;
    use abide_rpc::proto::recovery::partition_plan::Step;

    use super::*;

    #[test]
    fn a_restore_is_recommended_only_for_records_that_the_plan_loses() {
        let recovered = PartitionPlan { partition: 1, step: Step::Continue.into(), ..PartitionPlan::default() };
        let waiting = PartitionPlan { partition: 2, ..PartitionPlan::default() };
        let mut plan =
            RecoveryPlan { ends: vec![90, 50, 1], partitions: vec![recovered, waiting], ..RecoveryPlan::default() };
        let backup = |end| FoundBackup { ends: vec![80, end, 70], ..FoundBackup::default() };
        let survey = |end| BackupsSurvey { latest: Some(backup(end)), ..BackupsSurvey::default() };

        let expected = Comparison { ahead: vec![1], records_ahead: 1, behind: vec![0], records_behind: 10 };
        assert_eq!(Comparison::of(&plan, &backup(51)), expected);
        assert_eq!(Advice::of(&plan, &survey(51)), Advice::Restore(&backup(51)));
        assert_eq!(Advice::of(&plan, &survey(50)), Advice::Confirm);

        plan.partitions[0].offered = Some(PartitionCopy { reach: 60, ..PartitionCopy::default() });
        assert_eq!(Advice::of(&plan, &survey(50)), Advice::AcceptUnproven { otherwise: None });
        assert_eq!(Advice::of(&plan, &survey(60)), Advice::AcceptUnproven { otherwise: Some(&backup(60)) });
        assert_eq!(Advice::of(&plan, &survey(61)), Advice::Restore(&backup(61)));
    }
}
