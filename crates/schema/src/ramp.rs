//! A ramp gives a candidate a growing share of new invocations. Start at [`Ramp::judge`].

use std::ops::Add;
use std::time::Duration;

use abide_types::{DeploymentId, InvocationId, PartitionKey, Timestamp};

/// Fewer invocations of the candidate do not end a ramp.
const INVOCATIONS_MIN: u64 = 20;
/// The candidate is worse if its share of failing invocations is higher by this much.
const SHARE_DIFFERENCE: f64 = 0.05;
/// The standard errors by which the shares must differ. Otherwise chance would end the ramps of flaky services.
const STANDARD_ERRORS: f64 = 3.0;

/// The plan and the progress of a ramp.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ramp {
    /// Percentages, ascending.
    pub steps: Vec<u8>,
    /// The index of the current step.
    pub step: usize,
    /// The minimum duration of a step.
    pub every: Duration,
    /// When the ramp began. Distinguishes the ramps of a candidate.
    pub started_at: Timestamp,
    /// When the current step began.
    pub step_at: Timestamp,
}

/// Invocations that a deployment has attempted, and those of them that failed at least once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    /// The attempted invocations.
    pub attempted: u64,
    /// The failing ones.
    pub failing: u64,
}

/// The tallies of both sides of a ramp.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Comparison {
    /// Of the candidate.
    pub candidate: Tally,
    /// Of the current deployments of its services.
    pub current: Tally,
}

/// How a candidate does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Judgement {
    /// It fails no more often than the current deployments.
    Sound,
    /// It fails more often, but has too few invocations to be sure.
    Doubtful,
    /// These counts show that it fails more often.
    Worse(Comparison),
}

impl Ramp {
    /// Whether percentages ascend within 1 to 100.
    pub fn are_valid(steps: &[u8]) -> bool {
        let is_share = |step: &u8| (1..=100).contains(step);
        !steps.is_empty() && steps.iter().all(is_share) && steps.is_sorted_by(|a, b| a < b)
    }

    /// The candidate's share of new invocations.
    pub fn percent(&self) -> u8 {
        self.steps[self.step]
    }

    /// When the next step is due. `None` in the last one.
    pub fn next_at(&self) -> Option<Timestamp> {
        (self.step + 1 < self.steps.len()).then(|| self.step_at.plus(self.every))
    }

    /// Judges the whole ramp, and its current step alone, so that good earlier steps do not hide a bad one.
    pub fn judge(whole: Comparison, step: Comparison) -> Judgement {
        match [whole, step].into_iter().find(Comparison::is_conclusive) {
            Some(counts) => Judgement::Worse(counts),
            None if whole.looks_worse() => Judgement::Doubtful,
            None => Judgement::Sound,
        }
    }

    /// Whether the candidate gets an invocation. A key that it has stays with it in later steps.
    pub(crate) fn includes(
        &self,
        candidate: DeploymentId,
        id: &InvocationId,
        key: Option<&str>,
    ) -> bool {
        let fold = |wide: u128| (wide >> 64) as u64 ^ wide as u64;
        let subject = match key {
            Some(key) => PartitionKey::of_key(key).0,
            None => fold(u128::from_be_bytes(id.uuid())),
        };
        // A wide multiplication with an odd constant lets all bits affect the remainder.
        let mixed = fold(u128::from(subject ^ fold(candidate.0)) * 0x9E37_79B9_7F4A_7C15);
        mixed % 100 < u64::from(self.percent())
    }
}

impl Comparison {
    fn looks_worse(&self) -> bool {
        // Rounding must not decide about exactly five points.
        SHARE_DIFFERENCE - 1e-9 <= self.candidate.share() - self.current.share()
    }

    fn is_conclusive(&self) -> bool {
        let Self { candidate, current } = *self;
        if candidate.attempted < INVOCATIONS_MIN || !self.looks_worse() {
            return false;
        }
        if current.attempted == 0 {
            return true;
        }
        let pooled = (candidate + current).share();
        let weight = 1.0 / candidate.attempted as f64 + 1.0 / current.attempted as f64;
        let error = (pooled * (1.0 - pooled) * weight).sqrt();
        STANDARD_ERRORS * error <= candidate.share() - current.share()
    }
}

impl Tally {
    /// An invocation can fail in the step after its first attempt, or on another node.
    fn share(self) -> f64 {
        self.failing as f64 / self.attempted.max(self.failing).max(1) as f64
    }
}

impl Add for Tally {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            attempted: self.attempted.saturating_add(other.attempted),
            failing: self.failing.saturating_add(other.failing),
        }
    }
}

impl std::fmt::Display for Comparison {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { candidate, current } = self;
        write!(
            f,
            "{} of {} invocations failed at the candidate, and {} of {} at the current deployment",
            candidate.failing, candidate.attempted, current.failing, current.attempted
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(candidate: (u64, u64), current: (u64, u64)) -> Comparison {
        let tally = |(failing, attempted)| Tally { attempted, failing };
        Comparison {
            candidate: tally(candidate),
            current: tally(current),
        }
    }

    #[test]
    fn a_candidate_is_worse_only_with_enough_evidence() {
        for (candidate, current, expected) in [
            ((0, 0), (0, 0), "Sound"),
            ((19, 19), (0, 400), "Doubtful"),
            ((20, 20), (0, 400), "Worse"),
            ((2, 20), (0, 400), "Worse"),
            ((20, 20), (0, 0), "Worse"),
            ((49, 1000), (0, 1000), "Sound"),
            ((50, 1000), (0, 1000), "Worse"),
            // Both fail in a tenth of their invocations.
            ((4, 20), (40, 400), "Doubtful"),
            ((20, 20), (400, 400), "Sound"),
        ] {
            let counts = counts(candidate, current);
            let judged = format!("{:?}", Ramp::judge(counts, counts));
            assert!(judged.starts_with(expected), "{counts}: {judged}");
        }
    }

    #[test]
    fn a_bad_step_counts_after_many_good_ones() {
        let step = counts((20, 20), (0, 60));
        let whole = counts((20, 10_000), (0, 90_000));
        assert_eq!(Ramp::judge(whole, step), Judgement::Worse(step));
    }

    #[test]
    fn each_step_has_its_share_and_keeps_the_keys_of_the_last_one() {
        let at = |step| Ramp {
            steps: vec![5, 25],
            step,
            every: Duration::ZERO,
            started_at: Timestamp(0),
            step_at: Timestamp(0),
        };
        for is_keyed in [false, true] {
            let chosen = |step| -> Vec<u128> {
                let is_chosen = |number: &u128| {
                    let id = InvocationId::new(PartitionKey(0), number.to_be_bytes());
                    let key = is_keyed.then(|| number.to_string());
                    at(step).includes(DeploymentId(7), &id, key.as_deref())
                };
                (0..10_000).filter(is_chosen).collect()
            };
            let (first, second) = (chosen(0), chosen(1));
            assert!((400..600).contains(&first.len()), "{}", first.len());
            assert!((2300..2700).contains(&second.len()), "{}", second.len());
            assert!(first.iter().all(|number| second.contains(number)));
        }
    }
}
