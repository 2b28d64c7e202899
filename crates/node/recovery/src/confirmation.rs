//! What an operator's confirmation allows. The cluster changes while a recovery runs, so each step has a new plan.

use abide_rpc::proto::recovery::partition_plan::Step;
use abide_rpc::proto::recovery::{MovedNode, PartitionPlan, RecoveryPlan};

/// The partitions that a plan changes, and that therefore need a confirmation.
pub fn changes(plan: &RecoveryPlan) -> impl Iterator<Item = &PartitionPlan> {
    plan.partitions.iter().filter(|partition| partition.step() != Step::Wait)
}

/// The nodes that wait at new addresses. One that has the name of a running member is a copy, and does not count.
pub fn moved_nodes(plan: &RecoveryPlan) -> impl Iterator<Item = &MovedNode> {
    let waiting = plan.metadata.iter().flat_map(|survey| &survey.moved);
    waiting.filter(|node| !plan.running.contains(&node.name))
}

/// Whether `plan` does without the same disks as one of the `confirmed` plans, and loses no more.
pub fn is_covered(plan: &PartitionPlan, confirmed: &[PartitionPlan]) -> bool {
    confirmed.iter().any(|confirmed| {
        confirmed.partition == plan.partition
            && confirmed.lost_voters == plan.lost_voters
            && confirmed.kept <= plan.kept
            && (plan.is_lossless || !confirmed.is_lossless)
            && (plan.offered.is_none() || plan.offered == confirmed.offered)
            && (plan.best.as_ref().is_none_or(|best| best.is_proven) || plan.best == confirmed.best)
    })
}

#[cfg(test)]
mod tests {
    use abide_rpc::proto::recovery::PartitionCopy;

    use super::*;

    #[test]
    fn a_confirmation_covers_no_greater_loss_and_no_new_choice() {
        let shown = PartitionPlan { kept: 90, lost_voters: vec![1, 2], is_lossless: true, ..PartitionPlan::default() };
        let covers = |change: fn(&mut PartitionPlan)| {
            let mut now = shown.clone();
            change(&mut now);
            is_covered(&now, std::slice::from_ref(&shown))
        };
        assert!(covers(|now| now.kept = 91));
        assert!(covers(|now| now.replicas = vec![4, 5]));
        assert!(!covers(|now| now.kept = 89));
        assert!(!covers(|now| now.partition = 1));
        assert!(!covers(|now| now.lost_voters = vec![1]));
        assert!(!covers(|now| now.is_lossless = false));
        assert!(!covers(|now| now.best = Some(PartitionCopy::default())));
        assert!(!covers(|now| now.offered = Some(PartitionCopy::default())));
    }
}
