//! The *evidence* of a ramp: counts of what became of its invocations. Start at [`Evidence`].
//!
//! Invocations are counted by handler, stage and *side*. The two sides are the candidate and the current deployment.
//! [`crate::judgement`] compares them.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Add;

/// The counts of a ramp, by `Service/handler`, stage and side. An invocation belongs to the stage in which it was due,
/// so that both sides of a stage have invocations of the same age.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Evidence(pub(crate) BTreeMap<String, Stages>);

/// The counts of one handler, by the index of the stage.
pub(crate) type Stages = BTreeMap<usize, Comparison>;

/// Where an invocation ran.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// At the candidate.
    Candidate,
    /// At the current deployment of its service.
    Current,
}

/// The counts of both sides.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Comparison {
    /// The invocations at the candidate.
    pub candidate: RampCounts,
    /// The invocations at the current deployments of the candidate's services.
    pub current: RampCounts,
}

/// The numbers of invocations on one side of a ramp, by what became of them. An invocation can count in several fields.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RampCounts {
    /// Invocations that have begun their first attempt.
    pub attempted: u64,
    /// Invocations that had a failed attempt or completed with an error. An invocation counts again if it also fails
    /// after a suspension.
    pub failing: u64,
    /// Invocations that completed with a value.
    pub succeeded: u64,
    /// Invocations that completed with an error of their handler, whatever its code is.
    pub failed: u64,
    /// Invocations that were cancelled or killed. They do not count as failures of their deployment.
    pub interrupted: u64,
    /// Invocations that an operator has paused, or that wait under a rule. Their result is not known yet.
    pub held: u64,
    /// Invocations that have waited for the lock of their key for longer than [`Evidence::patience`].
    pub queued: u64,
    /// Invocations that are running, suspended or being retried, or that have paused after failures.
    pub unfinished: u64,
    /// Unfinished invocations that are older than [`Evidence::patience`]. The manual calls them *overdue*.
    pub hanging: u64,
    /// The sum of the durations of the invocations that succeeded.
    pub succeeded_ms: u64,
    /// The age of the oldest unfinished invocation.
    pub oldest_ms: u64,
}

impl Evidence {
    /// Counts further invocations of `Service/handler`.
    pub fn add(&mut self, handler: String, stage: usize, side: Side, ramp_counts: RampCounts) {
        let sum = self.ramp_counts(handler, stage, side);
        *sum = *sum + ramp_counts;
    }

    /// Merges other counts of the same invocations, such as those from stored rows. Either source can miss invocations,
    /// so each field gets the higher of the two numbers, not their sum.
    pub fn complement(&mut self, other: &Self) {
        for (handler, stage, side, ramp_counts) in other.all_counts() {
            let known = self.ramp_counts(handler.to_owned(), stage, side);
            *known = known.combine(ramp_counts, u64::max);
        }
    }

    /// All counts with their handlers and stages.
    pub fn all_counts(&self) -> impl Iterator<Item = (&str, usize, Side, RampCounts)> {
        self.0.iter().flat_map(|(handler, stages)| {
            stages.iter().flat_map(move |(stage, both)| {
                [(Side::Candidate, both.candidate), (Side::Current, both.current)]
                    .map(|(side, ramp_counts)| (handler.as_str(), *stage, side, ramp_counts))
            })
        })
    }

    /// The sums of each `Service/handler` over all stages.
    pub fn handlers(&self) -> impl Iterator<Item = (&str, Comparison)> {
        self.0.iter().map(|(name, stages)| (name.as_str(), stages.values().copied().sum()))
    }

    /// Describes the evidence for an operator, and says whether the candidate or some of its handlers are untested.
    pub fn summary(&self) -> String {
        let total: Comparison = self.handlers().map(|(_, both)| both).sum();
        if total.candidate.judged() == 0 {
            return "the candidate has had no invocations to judge, so it is untested".to_owned();
        }
        match self.handlers().filter(|(_, both)| both.candidate.succeeded == 0).count() {
            0 => total.to_string(),
            untested => format!(
                "{total}; untested: {untested} of the {} called handlers had no success at the candidate",
                self.0.len()
            ),
        }
    }

    fn ramp_counts(&mut self, handler: String, stage: usize, side: Side) -> &mut RampCounts {
        let both = self.0.entry(handler).or_default().entry(stage).or_default();
        match side {
            Side::Candidate => &mut both.candidate,
            Side::Current => &mut both.current,
        }
    }
}

impl RampCounts {
    /// The number of invocations by which a side is judged: those that have begun, and are neither interrupted nor
    /// held.
    pub(crate) fn judged(&self) -> u64 {
        let known = self.succeeded.saturating_add(self.failed).saturating_add(self.unfinished);
        let excused = self.interrupted.saturating_add(self.held);
        known.max(self.attempted.saturating_sub(excused))
    }

    fn combine(self, other: Self, join: fn(u64, u64) -> u64) -> Self {
        Self {
            attempted: join(self.attempted, other.attempted),
            failing: join(self.failing, other.failing),
            succeeded: join(self.succeeded, other.succeeded),
            failed: join(self.failed, other.failed),
            interrupted: join(self.interrupted, other.interrupted),
            held: join(self.held, other.held),
            queued: join(self.queued, other.queued),
            unfinished: join(self.unfinished, other.unfinished),
            hanging: join(self.hanging, other.hanging),
            succeeded_ms: join(self.succeeded_ms, other.succeeded_ms),
            oldest_ms: self.oldest_ms.max(other.oldest_ms),
        }
    }
}

impl Add for RampCounts {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }
}

impl std::iter::Sum for Comparison {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, evidence| Self {
            candidate: sum.candidate + evidence.candidate,
            current: sum.current + evidence.current,
        })
    }
}

impl fmt::Display for RampCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} succeeded", self.succeeded, self.judged())?;
        let others = [
            (self.failed, "failed"),
            (self.failing.saturating_sub(self.failed), "had failed attempts"),
            (self.hanging, "overdue"),
            (self.unfinished.saturating_sub(self.hanging), "in progress"),
            (self.interrupted, "more interrupted"),
            (self.held, "more paused or waiting under a rule"),
            (self.queued, "more waiting for their key"),
        ];
        let mut others = others.into_iter().filter(|(count, _)| *count > 0);
        others.try_for_each(|(count, what)| write!(f, ", {count} {what}"))
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "candidate: {}; current deployment: {}", self.candidate, self.current)
    }
}
