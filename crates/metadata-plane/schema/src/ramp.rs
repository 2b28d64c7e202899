//! A ramp gives a candidate a growing share of new invocations, in stages. [`crate::judgement`] decides whether it
//! advances.

use std::time::Duration;

use abide_types::{DeploymentId, InvocationId, PartitionKey, Timestamp};

/// The stages that an operator has requested.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RampPlan {
    /// The percentage of each stage, ascending.
    pub steps: Vec<u8>,
    /// The minimum duration of a stage.
    pub every: Duration,
    /// The number of invocations that must succeed at the candidate in each stage.
    pub invocations_min: u64,
}

/// The plan and the progress of a ramp.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ramp {
    /// The stages of the ramp.
    pub plan: RampPlan,
    /// The index of the current stage.
    pub step: usize,
    /// When the ramp began. The time also distinguishes successive ramps of the same candidate.
    pub started_at: Timestamp,
    /// When the current stage began.
    pub step_at: Timestamp,
    /// When the earlier stages began. The first ones are missing if an earlier release has stored the ramp.
    pub earlier_at: Vec<Timestamp>,
}

impl Ramp {
    /// Whether `steps` is a non-empty list of strictly ascending percentages from 1 to 100.
    pub fn are_valid(steps: &[u8]) -> bool {
        let is_share = |step: &u8| (1..=100).contains(step);
        !steps.is_empty() && steps.iter().all(is_share) && steps.is_sorted_by(|a, b| a < b)
    }

    /// The candidate's share of new invocations.
    pub fn percent(&self) -> u8 {
        self.plan.steps[self.step]
    }

    /// When the next stage is due. `None` in the last one.
    pub fn next_at(&self) -> Option<Timestamp> {
        (self.step + 1 < self.plan.steps.len()).then(|| self.step_at.plus(self.plan.every))
    }

    /// The index of the stage that was current at `at`. Times before the ramp belong to the first stage. If
    /// `earlier_at` is incomplete, all times before its first entry belong to the last stage that is missing there.
    pub fn stage_at(&self, at: Timestamp) -> usize {
        let starts = self.earlier_at.iter().chain([&self.step_at]);
        self.step.saturating_sub(starts.filter(|start| at < **start).count())
    }

    /// Whether the candidate gets an invocation in `stage`. The choice depends on a hash of the key, or of the id if
    /// there is no key. A key that goes to the candidate therefore stays there in later stages.
    pub fn includes(&self, stage: usize, candidate: DeploymentId, id: &InvocationId, key: Option<&str>) -> bool {
        let fold = |wide: u128| (wide >> 64) as u64 ^ wide as u64;
        let subject = match key {
            Some(key) => PartitionKey::of_key(key).0,
            None => fold(u128::from_be_bytes(id.uuid())),
        };
        // A wide multiplication with an odd constant lets all bits affect the remainder.
        let mixed = fold(u128::from(subject ^ fold(candidate.0)) * 0x9E37_79B9_7F4A_7C15);
        mixed % 100 < u64::from(self.plan.steps[stage])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stage_has_its_share_and_keeps_the_keys_of_the_last_one() {
        let ramp = Ramp {
            plan: RampPlan { steps: vec![5, 25, 50], every: Duration::ZERO, invocations_min: 0 },
            step: 2,
            started_at: Timestamp(10),
            step_at: Timestamp(30),
            earlier_at: vec![Timestamp(10), Timestamp(20)],
        };
        assert_eq!([0, 19, 20, 30].map(|at| ramp.stage_at(Timestamp(at))), [0, 0, 1, 2]);
        for is_keyed in [false, true] {
            let chosen = |step| -> Vec<u128> {
                let is_chosen = |number: &u128| {
                    let id = InvocationId::new(PartitionKey(0), number.to_be_bytes());
                    let key = is_keyed.then(|| number.to_string());
                    ramp.includes(step, DeploymentId(7), &id, key.as_deref())
                };
                (0..10_000).filter(is_chosen).collect()
            };
            let first = chosen(0);
            let second = chosen(1);
            assert!((400..600).contains(&first.len()), "{}", first.len());
            assert!((2300..2700).contains(&second.len()), "{}", second.len());
            assert!(first.iter().all(|number| second.contains(number)));
        }
    }
}
