//! Decides whether a ramp may advance, must wait or rolls back. Start at [`Evidence::judge`].
//!
//! The candidate is compared with the current deployments, for each handler alone and for all handlers together. Each
//! comparison is made for the whole ramp and for the current stage alone, so that good earlier stages cannot hide a bad
//! one. A [`Measure`] defines which invocations count as *bad* in a comparison.
//!
//! A rollback needs a difference that chance can hardly explain. Waiting costs little, so a suspicion is enough to hold
//! the ramp. Invocations that were kept from completing, for example by a pause, can hold a ramp but never roll it
//! back.

use std::time::Duration;

use crate::evidence::{Comparison, Evidence, RampCounts, Stages};
use crate::ramp::Ramp;

/// Once a handler has had this many invocations at the candidate, the ramp waits until one of them succeeds.
const INVOCATIONS_MIN: u64 = 10;
/// A rollback needs at least this many invocations at the candidate, and at least [`BAD_MIN`] bad ones. The numbers are
/// low because a few clients that all get stuck at the candidate send no further invocations.
const INVOCATIONS_TO_ROLL_BACK: u64 = 5;
const BAD_MIN: f64 = 3.0;
/// The number of failing invocations that rolls a ramp back if only the candidate has run the handler. They must also
/// be the majority of its invocations.
const UNCOMPARED_FAILURES_MIN: u64 = 20;
/// The smallest difference between the rates of bad invocations that counts: five percentage points. The value is
/// slightly lower, so that rounding cannot hide a difference of exactly five points.
const DIFFERENCE_MIN: f64 = 0.05 - 1e-9;
/// From this difference on, the odds that hold a ramp are not multiplied by the number of handlers.
const DIFFERENCE_LARGE: f64 = 0.3;
/// The odds that [`Shares::differ`] requires for a rollback, and below, for holding the ramp. They are multiplied by
/// the number of handlers, because each handler is another comparison that chance can affect. The odds for a rollback
/// are high because a ramp is judged twice a second, and each judgement is another opportunity for chance.
const ODDS_TO_ROLL_BACK: f64 = 3000.0;
const ODDS_TO_WAIT: f64 = 5.0;
/// The odds that hold a ramp by [`Measure::Unsuccessful`]. They are higher than [`ODDS_TO_WAIT`], because callers
/// cancel invocations for many reasons of their own.
const ODDS_TO_WAIT_FOR_COMPLETIONS: f64 = 100.0;
/// An unfinished invocation counts as hanging after the duration of a stage, clamped to these bounds. For a slow
/// handler, the time is [`PATIENCE_IN_MEANS`] times its mean duration, if that is longer.
const PATIENCE_MIN: Duration = Duration::from_secs(10);
const PATIENCE_MAX: Duration = Duration::from_secs(60);
const PATIENCE_IN_MEANS: u64 = 4;
/// A handler is taken to wait by design if it has succeeded on neither side after a whole stage, and at least this
/// time. A long workflow is an example. It does not hold the ramp.
const LONG_WAIT_MIN: Duration = Duration::from_secs(30);

/// The name that findings use for all handlers together.
const POOLED: &str = "the release";

/// The judgement of a candidate, with a description of the evidence for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Judgement {
    /// The candidate may get more traffic.
    Sound(String),
    /// The ramp must wait for more invocations or more time.
    Doubtful(String),
    /// The candidate fails or hangs more often than the current deployments, so the ramp must roll back.
    Worse(String),
}

impl Evidence {
    /// Judges the candidate of a ramp.
    pub fn judge(&self, ramp: &Ramp) -> Judgement {
        let mut pooled = Stages::new();
        // Add up the handlers that both sides have run. Those that only the candidate runs would distort the
        // comparison.
        let shared = self.0.values().filter(|stages| stages.values().any(|both| both.current.judged() > 0));
        for (stage, both) in shared.flatten() {
            let sum = pooled.entry(*stage).or_default();
            *sum = [*sum, *both].into_iter().sum();
        }
        let named = self.0.iter().map(|(name, stages)| (name.as_str(), stages));
        let samples = named.chain([(POOLED, &pooled)]).flat_map(|(name, stages)| {
            let firsts = [Some(0), Some(ramp.step).filter(|step| *step > 0)].into_iter().flatten();
            firsts.map(move |first| Sample::new(name, stages, first, ramp))
        });
        let samples: Vec<_> = samples.collect();
        let handlers = self.0.len().max(1) as f64;
        if let Some((sample, defect)) = samples.iter().find_map(|sample| Some((sample, sample.defect(handlers)?))) {
            let parts = samples.iter().filter(|part| part.name != POOLED && part.first == sample.first);
            let worst = parts.max_by(|one, other| one.excess().total_cmp(&other.excess()));
            return Judgement::Worse(match worst.filter(|_| sample.name == POOLED) {
                Some(worst) => format!("{}, and {}", worst.state("does worst"), sample.state(defect)),
                None => sample.state(defect),
            });
        }
        let usual = Sample::new(POOLED, &pooled, 0, ramp).shares(Measure::Errors).current;
        let doubt = samples.iter().find_map(|sample| {
            let finding = sample
                .hidden_results(handlers)
                .or_else(|| sample.missing_success())
                .or_else(|| sample.suspicion(handlers, usual))
                .or_else(|| sample.missing_completions())?;
            Some(sample.state(finding))
        });
        let succeeded = self.succeeded_in(ramp.step);
        let wanted = ramp.plan.invocations_min;
        match doubt {
            Some(reason) => Judgement::Doubtful(reason),
            None if succeeded < wanted => Judgement::Doubtful(format!(
                "{succeeded} of the required {wanted} invocations have succeeded at the candidate in this stage"
            )),
            None => Judgement::Sound(self.summary()),
        }
    }

    /// The number of invocations of a stage that have succeeded at the candidate.
    pub fn succeeded_in(&self, stage: usize) -> u64 {
        let sum: Comparison = self.0.values().filter_map(|stages| stages.get(&stage).copied()).sum();
        sum.candidate.succeeded
    }

    /// The age at which an unfinished invocation of `Service/handler` counts as hanging. It is the same on both sides,
    /// so a handler that waits by design looks the same on both.
    pub fn patience(&self, handler: &str, ramp: &Ramp) -> Duration {
        let sum: Comparison = self.0.get(handler).into_iter().flat_map(Stages::values).copied().sum();
        let mean = |ramp_counts: RampCounts| ramp_counts.succeeded_ms / ramp_counts.succeeded.max(1);
        let slow = mean(sum.candidate).max(mean(sum.current)).saturating_mul(PATIENCE_IN_MEANS);
        Duration::from_millis(slow).max(ramp.plan.every.clamp(PATIENCE_MIN, PATIENCE_MAX))
    }
}

/// What one comparison covers: one handler or all handlers together, in the stages from `first` on.
struct Sample<'a> {
    name: &'a str,
    stages: &'a Stages,
    first: usize,
    ramp: &'a Ramp,
    sum: Comparison,
}

impl<'a> Sample<'a> {
    fn new(name: &'a str, stages: &'a Stages, first: usize, ramp: &'a Ramp) -> Self {
        let sum = stages.range(first..=ramp.step).map(|(_, both)| *both).sum();
        Self { name, stages, first, ramp, sum }
    }

    fn state(&self, finding: &str) -> String {
        let when = if self.first == 0 { "" } else { " in this stage" };
        format!("{} {finding}{when} ({})", self.name, self.sum)
    }

    /// Whether the current deployment has had no invocation of this sample to judge, in the whole ramp.
    fn is_uncompared(&self) -> bool {
        self.stages.values().all(|both| both.current.judged() == 0)
    }

    /// How many more bad invocations the candidate has had than it would have had at the current deployment's rate.
    fn excess(&self) -> f64 {
        let [errors, outcomes] = [Measure::Errors, Measure::FailedOrHanging].map(|measure| self.shares(measure));
        errors.difference().max(outcomes.difference()) * errors.candidate.all
    }

    /// Returns a reason to roll back, if there is one. `handlers` is the number of handlers in the evidence.
    fn defect(&self, handlers: f64) -> Option<&'static str> {
        let candidate = self.sum.candidate;
        if candidate.judged() < INVOCATIONS_TO_ROLL_BACK {
            return None;
        }
        if self.is_uncompared() {
            let fails = candidate.failing >= UNCOMPARED_FAILURES_MIN && candidate.judged() / 2 < candidate.failing;
            return fails.then_some("fails in most invocations");
        }
        let comparisons = if self.name == POOLED { 1.0 } else { handlers };
        let is_worse = [Measure::Errors, Measure::FailedOrHanging].into_iter().any(|measure| {
            let shares = self.shares(measure);
            shares.candidate.bad >= BAD_MIN && shares.differ(ODDS_TO_ROLL_BACK * comparisons)
        });
        is_worse.then_some(if candidate.failing < candidate.hanging { "hangs more often" } else { "fails more often" })
    }

    /// Returns a reason to wait if a pause or a rule keeps too many invocations from running at the candidate. The
    /// successes before a pause say nothing about the invocations that it holds back.
    fn hidden_results(&self, handlers: f64) -> Option<&'static str> {
        let candidate = self.sum.candidate;
        let is_unproven = candidate.succeeded == 0 || candidate.judged() < candidate.held;
        let is_hidden = is_unproven || self.shares(Measure::Held).are_suspicious(handlers);
        (candidate.held > 0 && is_hidden).then_some("is kept from running at the candidate")
    }

    /// Returns a reason to wait if fewer invocations succeed at the candidate, whatever the cause is. For example,
    /// callers may cancel a share of the invocations after a timeout.
    fn missing_completions(&self) -> Option<&'static str> {
        let shares = self.shares(Measure::Unsuccessful);
        shares.differ(ODDS_TO_WAIT_FOR_COMPLETIONS).then_some("completes less often")
    }

    /// Returns a reason to wait if no invocation has succeeded at the candidate, although one should have.
    fn missing_success(&self) -> Option<&'static str> {
        let Comparison { candidate, current } = self.sum;
        if candidate.succeeded > 0 {
            return None;
        }
        if candidate.judged() == 0 {
            // Interruptions can hide a handler that hangs, because its callers may cancel it after a timeout.
            let is_one_sided = candidate.interrupted >= INVOCATIONS_MIN && current.succeeded > 0;
            return is_one_sided.then_some("was interrupted in every invocation at the candidate");
        }
        let has_waited = self.ramp.plan.every.max(LONG_WAIT_MIN) <= Duration::from_millis(current.oldest_ms);
        let waits_by_design = current.succeeded == 0 && has_waited;
        let is_unproven = self.is_uncompared() || (candidate.judged() >= INVOCATIONS_MIN && !waits_by_design);
        let is_behind = current.judged() / 2 < current.succeeded;
        let only_fails = candidate.judged() >= INVOCATIONS_MIN && candidate.judged() / 2 < candidate.failing;
        (is_behind || only_fails || (self.first == 0 && is_unproven)).then_some("has not succeeded at the candidate")
    }

    /// Returns a reason to wait if the candidate looks worse, but chance could explain it. `usual` has the errors of
    /// all handlers at the current deployments. It is the baseline for a handler that only the candidate has run.
    fn suspicion(&self, handlers: f64, usual: Share) -> Option<&'static str> {
        let is_suspicious = |shares: Shares| shares.are_suspicious(handlers);
        let errors = self.shares(Measure::Errors);
        let is_doubtful = match self.is_uncompared() {
            true if usual.all == 0.0 => errors.difference() >= DIFFERENCE_MIN,
            true => is_suspicious(Shares { current: usual, ..errors }),
            false => [errors, self.shares(Measure::FailedOrHanging), self.shares(Measure::FailedOrUnfinished)]
                .into_iter()
                .any(is_suspicious),
        };
        is_doubtful.then_some("may fail or hang more often")
    }

    /// Counts the bad invocations and all invocations of both sides, by `measure`.
    ///
    /// The candidate has most of its invocations in late stages, and the current deployment in early ones. A late
    /// outage of a shared database would therefore count against the candidate. To prevent that, the stages of the
    /// current deployment are weighted to the proportions of the candidate. For example, at a stage of 50 %, its
    /// invocations from an earlier stage of 20 % count a quarter each.
    fn shares(&self, measure: Measure) -> Shares {
        let odds = |stage: usize| {
            let percent = f64::from(self.ramp.plan.steps[stage]);
            percent / (100.0 - percent).max(1.0)
        };
        let mut candidate = Share::default();
        let mut current = Share::default();
        for (stage, both) in self.stages.range(self.first..=self.ramp.step) {
            candidate.add(measure, &both.candidate, 1.0);
            current.add(measure, &both.current, odds(*stage) / odds(self.ramp.step));
        }
        Shares { measure, candidate, current }
    }
}

/// Which invocations count as bad.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Measure {
    /// Invocations that had a failed attempt or completed with an error.
    Errors,
    FailedOrHanging,
    FailedOrUnfinished,
    Held,
    /// All invocations that have not succeeded, including those that were interrupted or have not begun.
    Unsuccessful,
}

/// The weighted numbers of bad invocations and of all invocations on one side.
#[derive(Clone, Copy, Default)]
struct Share {
    bad: f64,
    all: f64,
}

impl Share {
    fn add(&mut self, measure: Measure, ramp_counts: &RampCounts, weight: f64) {
        let sum = |counts: &[u64]| counts.iter().copied().fold(0, u64::saturating_add);
        let judged = ramp_counts.judged();
        let (bad, all) = match measure {
            Measure::Errors => (ramp_counts.failing, judged),
            Measure::FailedOrHanging => (sum(&[ramp_counts.failed, ramp_counts.hanging]), judged),
            Measure::FailedOrUnfinished => (sum(&[ramp_counts.failed, ramp_counts.unfinished]), judged),
            Measure::Held => (ramp_counts.held, sum(&[judged, ramp_counts.held])),
            Measure::Unsuccessful => {
                let all = sum(&[judged, ramp_counts.interrupted, ramp_counts.held, ramp_counts.queued]);
                (all.saturating_sub(ramp_counts.succeeded), all)
            }
        };
        self.bad += weight * bad.min(all) as f64;
        self.all += weight * all as f64;
    }

    fn rate(self) -> f64 {
        if self.all > 0.0 { self.bad / self.all } else { 0.0 }
    }
}

#[derive(Clone, Copy)]
struct Shares {
    measure: Measure,
    candidate: Share,
    current: Share,
}

impl Shares {
    fn difference(self) -> f64 {
        self.candidate.rate() - self.current.rate()
    }

    /// Whether the difference is a reason to wait, in a ramp with this many `handlers`.
    fn are_suspicious(self, handlers: f64) -> bool {
        let is_large = self.candidate.bad >= BAD_MIN && self.difference() >= DIFFERENCE_LARGE;
        self.differ(ODDS_TO_WAIT * if is_large { 1.0 } else { handlers })
    }

    /// A likelihood-ratio test: whether a higher rate at the candidate explains the counts `odds` times better than one
    /// common rate. Unlike a test with standard errors, it does not overrate a few failures on the smaller side.
    fn differ(self, odds: f64) -> bool {
        if self.difference() < DIFFERENCE_MIN {
            return false;
        }
        let common = (self.candidate.bad + self.current.bad) / (self.candidate.all + self.current.all);
        let term = |seen: f64, expected: f64| {
            if seen > 0.0 { seen * (seen / expected).ln() } else { 0.0 }
        };
        let of_side = |Share { bad, all }| match self.measure {
            // An invocation can count as failing several times, so these counts follow a Poisson distribution, not a
            // binomial one.
            Measure::Errors => term(bad, all * common),
            _ => term(bad, all * common) + term(all - bad, all * (1.0 - common)),
        };
        odds.ln() <= of_side(self.candidate) + of_side(self.current)
    }
}

#[cfg(test)]
mod tests;
