//! A level: the running attempts and the remaining starts of one subject in one partition. Start at [`Level::room`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_pacing::{Demand, RefillRate};
use abide_probe::{self as probe, Probe};
use abide_schema::{Limits, Pattern, RuleBook};
use abide_types::Timestamp;

use super::usage::Usage;
use crate::fair_queue::{FairQueue, Precedence, QueuedLane};
use crate::keeper::{Grant, Standing};
use crate::rule_bucket::{RateOrigin, RuleBucket, Takeover};

/// Whether an attempt can start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Room {
    Free,
    /// An attempt cannot start before this time.
    At(Instant),
    /// An attempt cannot start until the keeper grants starts. The leader may ask it at this time.
    Ask(Instant),
    /// An attempt cannot start until another one ends or the rules change.
    Full,
}

/// How the starts of a subject are limited.
#[derive(Debug)]
enum Starts {
    Unlimited,
    /// This leader counts the starts, because only its partition has attempts of the subject.
    Counted(RuleBucket),
    /// The keeper counts the starts, because all partitions have attempts of the subject.
    Granted(Granted),
}

/// Starts that the keeper has granted, and the last request for them.
#[derive(Debug, Clone)]
struct Granted {
    starts: u32,
    /// When the granted starts expire.
    until: Instant,
    /// The number of the last request, and when it was sent. `None` once the keeper has answered it.
    asked: Option<(u64, Instant)>,
    /// When the next request is due.
    ask_at: Instant,
    /// Whether an attempt has ended since the last request. Set only under a limit on concurrency, where the keeper has
    /// to learn of it.
    has_ended: bool,
    /// For a standing grant, the number of attempts that may run at once. `None` for an ordinary grant.
    running_max: Option<u32>,
    usage: Usage,
}

/// What a rule allows at the moment.
#[derive(Debug)]
struct Allowed {
    /// The pattern of the rule that has the limits.
    pattern: Pattern,
    /// The pattern of the rule that has the pause.
    pause_pattern: Option<Pattern>,
    concurrency: Option<u32>,
    counts_callbacks: bool,
    starts: Starts,
    paused: bool,
    closed_until: Option<Instant>,
}

impl Granted {
    /// Whether the keeper counts more attempts than are running, because some have ended or a grant is not used up.
    fn owes_report(&self) -> bool {
        self.has_ended || self.starts > 0 || self.running_max.is_some()
    }

    /// Whether an attempt can start while `running` others run.
    fn allows(&self, running: u32, now: Instant) -> bool {
        self.starts > 0 && now < self.until && self.running_max.is_none_or(|max| running < max)
    }

    /// Lets a standing grant expire.
    fn end_standing(&mut self, now: Instant) {
        if self.running_max.is_some() {
            self.until = self.until.min(now);
        }
    }
}

/// The rule book and the times that all levels of a partition need.
#[derive(Debug)]
pub(super) struct Context {
    pub(super) book: Arc<RuleBook>,
    /// One moment on the monotonic clock and as a time of day. It converts the dates at which pauses end.
    pub(super) clock: (Instant, Timestamp),
    pub(super) takeover: Takeover,
    /// The rules that have had a rate ever since the takeover. `None` until the leader has read the rules.
    pub(super) inherited_rates: Option<BTreeSet<Pattern>>,
}

impl Context {
    /// Replaces the rules. The first book of a leader has those for which former leaders have counted.
    pub(super) fn set_book(&mut self, book: Arc<RuleBook>) {
        let with_rates = book.rules().filter(|(_, rule)| rule.limits.rate.is_some());
        let inherited = with_rates.map(|(pattern, _)| pattern).filter(|pattern| self.has_inherited(pattern));
        self.inherited_rates = Some(inherited.cloned().collect());
        self.book = book;
    }

    pub(super) fn origin(&self, pattern: &Pattern) -> RateOrigin {
        match (self.has_inherited(pattern), pattern.has_wildcard()) {
            (true, false) => RateOrigin::InheritedName,
            (true, true) => RateOrigin::InheritedWildcard,
            (false, _) => RateOrigin::New,
        }
    }

    fn has_inherited(&self, pattern: &Pattern) -> bool {
        self.inherited_rates.as_ref().is_none_or(|inherited| inherited.contains(pattern))
    }

    /// What the rule for a subject allows; `None` without a rule. The remaining starts of the `former` rule carry over.
    fn allowed(&self, subject: &str, former: Option<&Allowed>) -> Option<Allowed> {
        let (pattern, rule) = self.book.limiting_rule(subject).or_else(|| self.book.rule(subject))?;
        let pause = self.book.pausing_rule(subject);
        let limits = &rule.limits;
        let (now, _) = self.clock;
        let is_shared = pattern.kind().spans_partitions() && (limits.rate.is_some() || limits.concurrency.is_some());
        let refill = limits.rate.map(|rate| {
            let burst = limits.burst.unwrap_or_else(|| rate.default_burst());
            RefillRate::with_starts(rate.interval(), burst)
        });
        let starts = match (refill, former.map(|former| &former.starts)) {
            (_, Some(Starts::Granted(granted))) if is_shared => {
                let mut granted = granted.clone();
                granted.end_standing(now);
                Starts::Granted(granted)
            }
            _ if is_shared => Starts::Granted(Granted {
                starts: 0,
                until: now,
                asked: None,
                ask_at: now,
                has_ended: false,
                running_max: None,
                usage: Usage::new(now),
            }),
            (None, _) => Starts::Unlimited,
            (Some(refill), Some(Starts::Counted(former))) => Starts::Counted(former.adjusted(refill, now)),
            (Some(refill), _) => Starts::Counted(RuleBucket::new(refill, self.takeover, self.origin(pattern))),
        };
        Some(Allowed {
            pattern: pattern.clone(),
            concurrency: limits.concurrency.map(Into::into),
            counts_callbacks: limits.count_callbacks,
            starts,
            pause_pattern: pause.map(|(pattern, _)| pattern.clone()),
            paused: pause.is_some_and(|(_, rule)| rule.limits.paused),
            closed_until: pause.and_then(|(_, rule)| self.end_of_pause(&rule.limits)),
        })
    }

    fn end_of_pause(&self, limits: &Limits) -> Option<Instant> {
        let (now, time) = self.clock;
        let until = Timestamp(limits.closed_until?);
        (time < until).then(|| now + until.since(time))
    }
}

/// The counters of a subject, and the lanes that wait for it.
#[derive(Debug)]
pub(crate) struct Level {
    pub(crate) running: u32,
    allowed: Option<Allowed>,
    pub(crate) blocked: FairQueue,
    pub(super) demand: Demand,
    /// When the keeper's last notice expires that another partition waits for a place.
    pub(super) needed_until: Option<Instant>,
}

impl Level {
    pub(super) fn new(name: &str, context: &Context) -> Self {
        Self {
            running: 0,
            allowed: context.allowed(name, None),
            blocked: FairQueue::default(),
            demand: Demand::default(),
            needed_until: None,
        }
    }

    pub(super) fn set_rules(&mut self, name: &str, context: &Context) {
        self.allowed = context.allowed(name, self.allowed.as_ref());
        self.needed_until = None;
    }

    /// Computes the end of a pause again. Returns whether it has moved.
    pub(super) fn set_time(&mut self, name: &str, context: &Context) -> bool {
        let until = context.book.pausing_rule(name).and_then(|(_, rule)| context.end_of_pause(&rule.limits));
        self.allowed.as_mut().is_some_and(|allowed| std::mem::replace(&mut allowed.closed_until, until) != until)
    }

    /// Whether this level lets a lane start an attempt now, and otherwise what the lane has to wait for.
    pub(super) fn room(&self, turn: QueuedLane, now: Instant) -> Room {
        let Some(allowed) = &self.allowed else {
            return Room::Free;
        };
        if let Some(pause) = self.pause(turn, now) {
            return pause;
        }
        if allowed.concurrency.is_some_and(|limit| limit <= self.running) {
            probe::reached(Probe::HeldByConcurrency);
            return Room::Full;
        }
        match &allowed.starts {
            Starts::Counted(bucket) if now < bucket.opens_at() => {
                probe::reached(Probe::HeldByRate);
                Room::At(bucket.opens_at())
            }
            Starts::Granted(granted) if !granted.allows(self.running, now) => Room::Ask(granted.ask_at),
            Starts::Unlimited | Starts::Counted(_) | Starts::Granted(_) => Room::Free,
        }
    }

    /// What a lane has to wait for if the rule pauses it. `None` if there is no pause, or the lane's invocations are
    /// cancelled.
    pub(super) fn pause(&self, turn: QueuedLane, now: Instant) -> Option<Room> {
        let is_cancelled = turn.rank.precedence == Precedence::Cancelled;
        let allowed = self.allowed.as_ref().filter(|_| !is_cancelled)?;
        if allowed.paused {
            return Some(Room::Full);
        }
        let closed_until = allowed.closed_until.filter(|at| now < *at);
        closed_until.map(Room::At)
    }

    /// Notes that request `number` asks the keeper for starts, and returns the standing grant to ask for. Earlier
    /// grants become invalid, because the request reports only running attempts and the keeper then counts no others.
    pub(super) fn ask(&mut self, number: u64, wanted: u32, now: Instant, ask_again_at: Instant) -> Option<Standing> {
        let busy = self.running + wanted;
        let Some(Starts::Granted(granted)) = self.starts() else {
            return None;
        };
        granted.starts = 0;
        granted.running_max = None;
        granted.asked = Some((number, now));
        granted.ask_at = ask_again_at;
        granted.has_ended = false;
        granted.usage.expected(busy, now)
    }

    /// Whether the keeper should learn now that an attempt has ended, or that granted starts were not used.
    pub(super) fn should_report(&self, now: Instant) -> bool {
        let allowed = self.allowed.as_ref().map(|allowed| &allowed.starts);
        let Some(Starts::Granted(granted)) = allowed.filter(|_| self.is_counted_by_keeper()) else {
            return false;
        };
        if granted.asked.is_some() {
            // An answer that is overdue means that the request or the answer was lost.
            return granted.ask_at <= now;
        }
        let is_valid = (granted.starts > 0 || granted.running_max.is_some()) && now < granted.until;
        !is_valid && granted.owes_report()
    }

    /// Whether the keeper counts the running attempts of the subject, which has a limit on concurrency across
    /// partitions.
    pub(super) fn is_counted_by_keeper(&self) -> bool {
        self.allowed
            .as_ref()
            .is_some_and(|allowed| allowed.concurrency.is_some() && matches!(allowed.starts, Starts::Granted(_)))
    }

    /// Accepts the answer to request `number`, unless a later request has replaced it. The starts expire `lease` after
    /// the request was sent.
    pub(super) fn grant(&mut self, number: u64, grant: Grant, lease: Duration, now: Instant) {
        if let Some(Starts::Granted(granted)) = self.starts()
            && let Some((_, asked_at)) = granted.asked.take_if(|(asked, _)| *asked == number)
        {
            let later = grant.standing.map_or(0, |standing| standing.starts);
            granted.starts = grant.starts.saturating_add(later);
            granted.running_max = grant.standing.map(|standing| standing.running);
            granted.until = asked_at + lease;
            granted.ask_at = now + grant.ask_again;
            granted.usage.lease = lease;
        }
    }

    /// Makes the next request due now, and ends a standing grant, unless a request is in flight. The keeper asks for
    /// this when attempts have ended in other partitions, or when it recalls the standing grant.
    pub(super) fn ask_now(&mut self, now: Instant) {
        if let Some(Starts::Granted(granted)) = self.starts()
            && granted.asked.is_none()
        {
            granted.ask_at = granted.ask_at.min(now);
            granted.end_standing(now);
        }
    }

    /// Counts an attempt that starts now.
    pub(super) fn enter(&mut self, now: Instant) {
        self.running += 1;
        let running = self.running;
        match self.starts() {
            Some(Starts::Counted(bucket)) => bucket.take(now),
            Some(Starts::Granted(granted)) => {
                granted.starts = granted.starts.saturating_sub(1);
                granted.usage.count(1, running, now);
            }
            Some(Starts::Unlimited) | None => {}
        }
    }

    /// Counts an attempt that started before there was a rule.
    pub(super) fn join(&mut self) {
        self.running += 1;
    }

    /// Counts the end of an attempt.
    pub(super) fn leave(&mut self, now: Instant) {
        let running = self.running;
        self.running = running.saturating_sub(1);
        let is_counted = self.is_counted_by_keeper();
        if let Some(Starts::Granted(granted)) = self.starts() {
            granted.has_ended |= is_counted;
            granted.usage.count(0, running, now);
        }
    }

    /// Gives back the start of an attempt that did not happen.
    pub(super) fn refund(&mut self) {
        match self.starts() {
            Some(Starts::Counted(bucket)) => bucket.give_back(),
            Some(Starts::Granted(granted)) => granted.starts = granted.starts.saturating_add(1),
            Some(Starts::Unlimited) | None => {}
        }
    }

    fn starts(&mut self) -> Option<&mut Starts> {
        self.allowed.as_mut().map(|allowed| &mut allowed.starts)
    }

    /// The time from which the level can be deleted, because a new level would allow the same. `None` while attempts
    /// run, lanes wait, or the keeper needs a report.
    pub(super) fn unused_at(&self, now: Instant) -> Option<Instant> {
        let starts = self.allowed.as_ref().map(|allowed| &allowed.starts);
        let owes_report = matches!(starts, Some(Starts::Granted(granted))
            if self.is_counted_by_keeper() && (granted.asked.is_some() || granted.owes_report()));
        let is_unused = self.running == 0 && self.blocked.is_empty() && !owes_report;
        is_unused.then_some(match starts {
            Some(Starts::Counted(bucket)) => bucket.full_at(),
            Some(Starts::Granted(granted)) => granted.usage.forgotten_at().unwrap_or(now),
            Some(Starts::Unlimited) | None => now,
        })
    }

    /// Tells the running attempts whether the limit on concurrency keeps an invocation from starting.
    pub(super) fn update_demand(&mut self, now: Instant) {
        self.needed_until.take_if(|until| *until <= now);
        let is_full = self.concurrency().is_some_and(|limit| limit <= self.running);
        let blocks = is_full && self.blocked.iter().next().is_some_and(|first| self.pause(first, now).is_none());
        self.demand.set(blocks || self.needed_until.is_some());
    }

    pub(super) fn counts_callbacks(&self) -> bool {
        self.allowed.as_ref().is_some_and(|allowed| allowed.counts_callbacks)
    }

    /// The maximum number of concurrent attempts.
    pub(crate) fn concurrency(&self) -> Option<u32> {
        self.allowed.as_ref()?.concurrency
    }

    /// The pattern of the rule that pauses the subject at `now`, or else of the rule that limits it.
    pub(crate) fn pattern(&self, now: Instant) -> Option<&Pattern> {
        let allowed = self.allowed.as_ref()?;
        let is_paused = allowed.paused || allowed.closed_until.is_some_and(|until| now < until);
        if is_paused { allowed.pause_pattern.as_ref() } else { Some(&allowed.pattern) }
    }
}
