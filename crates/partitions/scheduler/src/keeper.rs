//! Grants starts of attempts for subjects that span partitions, such as services.
//!
//! A limit on such a subject needs a single counter. The leader of partition 0, the *keeper*, has it. Leaders ask the
//! keeper when invocations wait, and use the granted starts at once. While a limit is far from being reached, they also
//! get `standing` grants for invocations that have not arrived yet. The module `rules` has the side of the leaders.
//! Start at [`Keeper::answer`].
//!
//! **Invariant:** whatever fails, no more attempts start than the rate and the burst allow. No more attempts run than
//! the limit on concurrency allows.
//!
//! - A granted start expires a short time after the leader *asked* for it, so a late answer grants nothing. Starts can
//!   still be used that much later, so the token bucket is smaller than the burst by the starts of this time.
//! - A keeper grants only for a limited time after it appended a record that has since been committed. Its successor
//!   first fences the log, then waits for this time, and begins with empty buckets. Under a wildcard, they fill a
//!   second later, so such a rate holds across a takeover only for each second; see `rule_bucket`.
//! - The module `leases` chooses both times. A keeper never uses longer ones than its successor would wait for.
//! - A leader reports its running attempts with each request, and when attempts end. Until the next report, granted
//!   starts count as running, and so do all attempts that a standing grant allows.
//! - Under a limit on concurrency, a new keeper grants nothing until all leaders have reported their running attempts.
//!   Only reports count that were sent after the starts of former keepers had expired.
//! - After a new rule on concurrency, the keeper also waits until all leaders have received the rule and reported.
//!   Before that, they started attempts without asking.
//!
//! `model` and `concurrency_model` check the invariant exhaustively.

#[cfg(test)]
mod concurrency_model;
mod leases;
#[cfg(test)]
mod model;
mod standing;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::time::Duration;

use abide_clock::Instant;
use abide_probe::{self as probe, Probe};
use abide_schema::{Limits, Rate};
use abide_types::PartitionId;

pub use self::leases::{LEASES, LeaseControl, Leases};
pub use self::standing::Standing;
use crate::leader_queue::{Claim, LeaderQueue};
use crate::rule_bucket::{RateOrigin, RuleBucket, Takeover};

/// The shortest and the longest time between two requests of a leader for the same subject.
const ASK_AGAIN: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));
/// A leader that waits for attempts to end elsewhere asks again after this time, in case the keeper's notice is lost.
const TOLD_WITHIN: Duration = Duration::from_millis(100);
/// How long a notice holds that places are needed. The keeper repeats it after half of this time.
pub(crate) const NEEDED_FOR: Duration = Duration::from_millis(500);
/// Unused subjects are deleted only when the keeper has at least this many subjects.
const SUBJECTS_MIN: usize = 1024;
/// A waiting leader loses its position in the queue if its next request is this much overdue. A longer lease for starts
/// extends this time.
const PATIENCE: Duration = Duration::from_millis(200);

/// The answer to a leader that asks for starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Grant {
    /// The number of attempts that can start.
    pub starts: u32,
    /// When the leader should ask for more.
    pub ask_again: Duration,
    /// What the leader may start later without asking, until the same lease ends.
    pub standing: Option<Standing>,
}

/// A leader that waits for starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Waiter {
    wanted: u32,
    /// When the leader loses its position in the queue, unless it asks again.
    until: Instant,
}

/// A subject, with what the keeper needs of its rule.
#[derive(Debug, Clone, Copy)]
pub struct LimitedSubject<'a> {
    /// The name, such as `client:ada`.
    pub name: &'a str,
    /// The limits of the rule.
    pub limits: &'a Limits,
    /// Whether former keepers may have used the starts of the rule.
    pub origin: RateOrigin,
}

impl<'a> LimitedSubject<'a> {
    /// A subject that has had a rule of its own since the takeover.
    pub fn named(name: &'a str, limits: &'a Limits) -> Self {
        Self { name, limits, origin: RateOrigin::InheritedName }
    }
}

/// What a leader needs for a subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Need {
    /// The partition of the leader.
    pub from: PartitionId,
    /// The number of attempts that wait.
    pub wanted: u32,
    /// The number of attempts that run.
    pub running: u32,
    /// The party whose turn it is in the leader's partition.
    pub claim: Claim,
    /// The standing grant that the leader asks for: what it expects to need within one lease.
    pub standing: Option<Standing>,
}

/// The keeper's counters of one subject, and the leaders that wait for it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct SubjectCounters {
    rate: Option<(Rate, Option<NonZeroU32>)>,
    /// Exists if there is a rate.
    bucket: Option<RuleBucket>,
    origin: RateOrigin,
    /// For each partition, an upper bound on its running attempts: those that it has reported, and those granted since.
    running: BTreeMap<PartitionId, u32>,
    queue: LeaderQueue<Waiter>,
    /// The leaders whose standing grants count as running attempts.
    standing: BTreeSet<PartitionId>,
    /// When the next notice is due that places are needed. `None` while no leader waits.
    notice_at: Option<Instant>,
}

/// What the keeper knows of the leader of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct Known {
    /// The number of the leader's last request. Requests with lower numbers are outdated.
    number: u64,
    /// The version of the rules under which the leader last reported all its running attempts. `None` until it has sent
    /// such a report after the starts of former keepers expired.
    reported: Option<u64>,
}

/// The counters of all subjects.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Keeper {
    leases: Leases,
    takeover: Takeover,
    /// When this keeper appended its last committed record. That commit proves that it still led the partition at this
    /// time.
    confirmed: Instant,
    /// Whether a record is on its way whose commit will advance `confirmed`.
    proposed: bool,
    subjects: BTreeMap<String, SubjectCounters>,
    /// The number of subjects at which the unused ones are next deleted.
    subjects_max: usize,
    leaders: BTreeMap<PartitionId, Known>,
}

impl Keeper {
    /// Creates a keeper whose first record was appended at `appended` and is committed at `now`. `leases` are the
    /// longest that former keepers may have used.
    pub fn new(leases: Leases, appended: Instant, now: Instant) -> Self {
        Self {
            leases,
            takeover: Takeover { begun: now + leases.keeper, former_starts_end: now + leases.keeper + leases.start },
            confirmed: appended,
            proposed: false,
            subjects: BTreeMap::new(),
            subjects_max: SUBJECTS_MIN,
            leaders: BTreeMap::new(),
        }
    }

    /// Grants with other leases from now on.
    pub fn set_leases(&mut self, leases: Leases, now: Instant) {
        if self.leases == leases {
            return;
        }
        self.leases = leases;
        for subject in self.subjects.values_mut() {
            if let (Some(bucket), Some((rate, burst))) = (&mut subject.bucket, subject.rate) {
                *bucket = bucket.adjusted(leases.refill(rate, burst), now);
            }
        }
    }

    /// Renews the keeper's lease, because a record that it appended at `appended` is committed.
    pub fn confirm(&mut self, appended: Instant) {
        self.confirmed = self.confirmed.max(appended);
        self.proposed = false;
    }

    /// Whether the caller has to propose a record to renew the keeper's lease, because half of the lease has passed.
    /// After returning true, it returns false until the next [`Self::confirm`].
    pub fn needs_record(&mut self, now: Instant) -> bool {
        let needs = !self.proposed && self.confirmed + self.leases.keeper / 2 <= now;
        self.proposed |= needs;
        needs
    }

    /// The remaining time in which starts that former keepers granted can still be used. Reports of running attempts
    /// count only if they are sent after this time.
    pub fn former_starts(&self, now: Instant) -> Duration {
        self.takeover.former_starts_end.saturating_duration_since(now)
    }

    /// Records the number of a request from the leader of a partition. Returns false if a later request has already
    /// arrived, so that this one must be ignored.
    pub fn hear(&mut self, from: PartitionId, number: u64) -> bool {
        let known = self.leaders.entry(from).or_default();
        let is_new = known.number <= number;
        known.number = known.number.max(number);
        is_new
    }

    /// Begins a complete report of a leader's running attempts, under version `rules` of the rule book. The keeper
    /// resets that leader's counts, and the following calls of [`Self::answer`] set them again. `is_late` tells whether
    /// the report was sent after [`Self::former_starts`] had passed.
    pub fn hear_all(&mut self, from: PartitionId, rules: u64, is_late: bool) {
        for subject in self.subjects.values_mut() {
            subject.running.remove(&from);
        }
        let known = self.leaders.entry(from).or_default();
        if is_late || known.reported.is_some() {
            known.reported = Some(rules);
        }
    }

    /// The lowest version of the rules under which these leaders have reported all their running attempts. `None` if
    /// one of them has not reported.
    pub fn reported(&self, leaders: impl Iterator<Item = PartitionId>) -> Option<u64> {
        let reported = leaders.map(|leader| self.leaders.get(&leader)?.reported);
        reported.min().flatten()
    }

    /// Answers a leader that wants to start attempts of a subject, or reports that some have ended. `knows_all` tells
    /// whether all leaders have [reported](Self::reported) their running attempts since the rule changed. Until then, a
    /// limit on concurrency allows no starts.
    ///
    /// Returns the grant, and the leaders that have to be told to ask now. For these, attempts have ended, or their
    /// standing grants are recalled.
    pub fn answer(
        &mut self,
        limited: LimitedSubject<'_>,
        need: Need,
        knows_all: bool,
        now: Instant,
    ) -> (Grant, Vec<PartitionId>) {
        self.forget_unused(now);
        let limits = limited.limits;
        let subject = self.subjects.entry(limited.name.to_owned()).or_default();
        let before = subject.running.insert(need.from, need.running);
        subject.standing.remove(&need.from);
        let can_grant = self.takeover.begun <= now && now < self.confirmed + self.leases.keeper;
        if !can_grant {
            let wait = self.takeover.begun.saturating_duration_since(now);
            let grant = Grant { starts: 0, ask_again: wait.clamp(ASK_AGAIN.0 * 2, ASK_AGAIN.1), standing: None };
            return (grant, Vec::new());
        }
        subject.set_rate(limited, self.leases, self.takeover, now);
        let free = limits.concurrency.map(|limit| {
            let running: u32 = subject.running.values().sum();
            if knows_all { limit.get().saturating_sub(running) } else { 0 }
        });
        let patience = PATIENCE + self.leases.start.saturating_sub(LEASES.start);
        let mut grant = subject.grant(need, free, patience, now);
        let free = free.map(|free| free - grant.starts);
        grant.standing = subject.grant_standing(need, limits, free, self.leases, now);
        let ended = before.unwrap_or(0).saturating_sub(need.running);
        let next = match free {
            Some(free) => {
                let mut next = subject.first_waiting(need.from, ended.min(free));
                next.extend(subject.recall());
                next
            }
            None => {
                // Without a limit on concurrency, leaders do not report the ends of attempts, so the counts would be
                // wrong.
                subject.running.clear();
                Vec::new()
            }
        };
        (grant, next)
    }

    /// The leaders that have to be told now that their places are needed: all with attempts, if a leader waits and the
    /// limit on concurrency is reached. Call it after [`Self::answer`].
    pub fn holders_to_tell(&mut self, subject: &str, limits: &Limits, now: Instant) -> Vec<PartitionId> {
        let (Some(subject), Some(limit)) = (self.subjects.get_mut(subject), limits.concurrency) else {
            return Vec::new();
        };
        if subject.queue.leaders.is_empty() {
            subject.notice_at = None;
            return Vec::new();
        }
        // Until their leaders have reported, recalled standing grants count as attempts.
        let notice_at = subject.notice_at.get_or_insert(now + TOLD_WITHIN);
        if now < *notice_at || subject.running.values().sum::<u32>() < limit.get() {
            return Vec::new();
        }
        *notice_at = now + NEEDED_FOR / 2;
        subject.running.iter().filter(|(_, running)| **running > 0).map(|(leader, _)| *leader).collect()
    }

    /// Deletes the unused subjects if there are many. Each client can be a subject, so their number has no other bound.
    fn forget_unused(&mut self, now: Instant) {
        if self.subjects.len() < self.subjects_max {
            return;
        }
        let leases = self.leases;
        let takeover = self.takeover;
        self.subjects.retain(|_, subject| !subject.is_unused(leases, takeover, now));
        self.subjects_max = SUBJECTS_MIN.max(2 * self.subjects.len());
    }
}

impl SubjectCounters {
    fn set_rate(&mut self, limited: LimitedSubject<'_>, leases: Leases, takeover: Takeover, now: Instant) {
        let LimitedSubject { limits, origin, .. } = limited;
        self.origin = origin;
        let wanted = limits.rate.map(|rate| (rate, limits.burst));
        if self.rate == wanted {
            return;
        }
        self.rate = wanted;
        self.bucket = wanted.map(|(rate, burst)| {
            let refill = leases.refill(rate, burst);
            match &self.bucket {
                Some(bucket) => bucket.adjusted(refill, now),
                None => RuleBucket::new(refill, takeover, origin),
            }
        });
    }

    /// Whether the subject can be deleted, because a newly created one would allow the same.
    fn is_unused(&self, leases: Leases, takeover: Takeover, now: Instant) -> bool {
        let is_full = match (&self.bucket, self.rate) {
            (Some(bucket), Some((rate, burst))) => {
                let new = RuleBucket::new(leases.refill(rate, burst), takeover, self.origin);
                bucket.full_at().max(new.full_at()) <= now
            }
            _ => true,
        };
        let runs = self.running.values().any(|running| *running > 0);
        is_full && !runs && self.queue.leaders.values().all(|leader| leader.note.until <= now)
    }

    /// The number of starts that are set aside for the leaders ahead of `leader` in the queue.
    ///
    /// Each other party gets one start, however many leaders wait for it. Each leader that waits for the same party
    /// gets one too. A leader whose priority keeps it ahead even after its turn gets all that it wants.
    fn starts_before(&self, leader: PartitionId, now: Instant) -> u32 {
        let leaders = &self.queue.leaders;
        let mut parties = BTreeSet::new();
        let own = &leaders[&leader];
        let earlier = leaders.values().filter(|other| other.rank() < own.rank());
        let starts = earlier.map(|other| {
            if other.stays_before(own, now) {
                other.note.wanted
            } else {
                u32::from(other.party == own.party || parties.insert(other.party))
            }
        });
        starts.fold(0, u32::saturating_add)
    }

    /// Grants a leader its share of the available starts, after those that are set aside for the leaders ahead of it. A
    /// leader that wants more stays in the queue. `free` is the number of further attempts that may run, if concurrency
    /// is limited.
    fn grant(&mut self, need: Need, free: Option<u32>, patience: Duration, now: Instant) -> Grant {
        let Need { from, wanted, .. } = need;
        self.queue.leaders.retain(|_, queued| now < queued.note.until);
        let until = now;
        self.queue.join(from, need.claim, Waiter { wanted, until }, now);
        let leaders = &self.queue.leaders;
        let earlier = self.starts_before(from, now);
        let rivals =
            leaders.iter().filter(|(leader, other)| **leader != from && !leaders[&from].stays_before(other, now));
        let others = u32::try_from(rivals.count()).unwrap_or(u32::MAX);
        let allowed = self.bucket.as_ref().map_or(u32::MAX, |bucket| bucket.available(now));
        let available = allowed.min(free.unwrap_or(u32::MAX));
        if allowed < wanted {
            probe::reached(Probe::HeldByRate);
        }
        if free.is_some_and(|free| free < wanted) {
            probe::reached(Probe::HeldByConcurrency);
        }
        let share = (available / (others + 1)).max(1);
        let starts = available.saturating_sub(earlier).min(share).min(wanted);
        if let Some(bucket) = &mut self.bucket {
            (0..starts).for_each(|_| bucket.take(now));
        }
        *self.running.entry(from).or_default() += starts;
        if starts > 0 {
            self.queue.served(from, now);
        }
        let earlier = self.starts_before(from, now);
        let turn = match &self.bucket {
            Some(bucket) => bucket.available_at(earlier.saturating_add(1)),
            None => now,
        };
        let ask_again = turn.saturating_duration_since(now);
        let ask_again = match free {
            // The keeper tells the leader when another attempt has ended. The leader asks by itself only in case that
            // message is lost.
            Some(free) if free <= earlier.saturating_add(starts) => ask_again.max(TOLD_WITHIN),
            _ => ask_again,
        };
        let ask_again = ask_again.clamp(ASK_AGAIN.0, ASK_AGAIN.1);
        let wanted = wanted - starts;
        let until = now + ask_again + patience;
        match wanted {
            0 => self.queue.leave(from),
            _ => self.queue.join(from, need.claim, Waiter { wanted, until }, now),
        }
        Grant { starts, ask_again, standing: None }
    }

    /// Grants as much of `need.standing` as can be spared. `free` is the number of further attempts that may run, if
    /// concurrency is limited. `None` if none was asked for, a leader waits, or the limit on concurrency is too close.
    fn grant_standing(
        &mut self,
        need: Need,
        limits: &Limits,
        free: Option<u32>,
        leases: Leases,
        now: Instant,
    ) -> Option<Standing> {
        let wanted = need.standing.filter(|_| self.queue.leaders.is_empty())?;
        let mut granted = Standing { starts: u32::MAX, running: u32::MAX };
        if let Some((limit, free)) = limits.concurrency.zip(free) {
            let surplus = standing::spare_attempts(limit, free)?;
            let counted = self.running.entry(need.from).or_default();
            *counted += wanted.running.saturating_sub(*counted).min(surplus);
            granted.running = *counted;
            self.standing.insert(need.from);
        }
        if let Some((bucket, rate)) = self.bucket.as_mut().zip(self.rate) {
            let surplus = standing::spare_starts(bucket, rate, leases, now);
            granted.starts = wanted.starts.min(surplus);
            (0..granted.starts).for_each(|_| bucket.take(now));
        }
        Some(granted)
    }

    /// Returns the leaders that have to give up their standing grants because a leader waits. Each grant counts as
    /// running attempts until its leader reports.
    fn recall(&mut self) -> Vec<PartitionId> {
        if self.queue.leaders.is_empty() {
            Vec::new()
        } else {
            std::mem::take(&mut self.standing).into_iter().collect()
        }
    }

    /// The first `count` leaders in the queue, other than `from`.
    fn first_waiting(&self, from: PartitionId, count: u32) -> Vec<PartitionId> {
        let others = self.queue.leaders.iter().filter(|(leader, _)| **leader != from);
        let mut others: Vec<_> = others.map(|(leader, queued)| (queued.rank(), *leader)).collect();
        others.sort_unstable();
        others.truncate(count as usize);
        others.into_iter().map(|(_, leader)| leader).collect()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn limits(rate: &str) -> Limits {
        Limits { rate: Some(rate.parse().unwrap()), ..Limits::default() }
    }

    /// The starts of each leader within ten seconds, if each always wants `wanted` and asks when it should.
    fn run(rate: &str, wanted: &[u32]) -> Vec<u32> {
        run_with(Duration::from_millis(2), rate, wanted)
    }

    fn run_with(round_trip: Duration, rate: &str, wanted: &[u32]) -> Vec<u32> {
        let limits = limits(rate);
        let begun = abide_clock::now();
        let leases = Leases::needed(round_trip, round_trip);
        let mut keeper = Keeper::new(leases, begun, begun);
        let first = begun + leases.keeper;
        let mut asks: BTreeSet<(Instant, usize)> = (0..wanted.len()).map(|leader| (first, leader)).collect();
        let mut starts = vec![0; wanted.len()];
        while let Some((now, leader)) = asks.pop_first()
            && now < first + Duration::from_secs(10)
        {
            keeper.confirm(now - round_trip);
            let from = PartitionId(u16::try_from(leader).unwrap());
            let need = Need { from, wanted: wanted[leader], running: 0, claim: Claim::default(), standing: None };
            let (grant, _) = keeper.answer(LimitedSubject::named("service:S", &limits), need, false, now);
            starts[leader] += grant.starts;
            // The answer and the next request take a while.
            let again = now + grant.ask_again + round_trip;
            asks.insert((again, leader));
        }
        starts
    }

    #[test]
    fn leaders_share_the_whole_rate() {
        for (rate, all, burst) in [("100/s", 1_000, 10), ("2000/s", 20_000, 200), ("2/s", 20, 1)] {
            let starts = run(rate, &[1_000; 24]);
            let sum: u32 = starts.iter().sum();
            let used = all * 98 / 100 - 1..=all + burst;
            assert!(used.contains(&sum), "{rate}: {sum} {starts:?}");
            let least = starts.iter().min().unwrap();
            let most = starts.iter().max().unwrap();
            assert!(most - least <= most / 5 + 1, "{rate}: {starts:?}");
        }
    }

    #[test]
    fn leaders_in_other_regions_get_most_of_the_rate() {
        for leaders in [1, 3, 24] {
            let starts = run_with(Duration::from_millis(300), "100/s", &vec![1_000; leaders]);
            let sum: u32 = starts.iter().sum();
            assert!((800..=1_000).contains(&sum), "{sum} {starts:?}");
            assert!(!starts.contains(&0), "{starts:?}");
        }
    }

    #[test]
    fn a_successor_waits_for_the_leases_of_former_keepers_although_it_uses_shorter_ones() {
        let begun = abide_clock::now();
        let slow = Duration::from_millis(300);
        let former = Leases::needed(slow, slow);
        let mut keeper = Keeper::new(former, begun, begun);
        keeper.set_leases(LEASES, begun);
        assert_eq!(keeper.former_starts(begun), former.keeper + former.start);
        let now = begun + former.keeper - Duration::from_millis(1);
        keeper.confirm(now);
        let need = Need { from: PartitionId(3), wanted: 5, running: 0, claim: Claim::default(), standing: None };
        let (grant, _) = keeper.answer(LimitedSubject::named("service:S", &limits("100/s")), need, false, now);
        assert_eq!(grant.starts, 0);
    }

    #[test]
    fn a_party_with_a_priority_gets_all_that_is_free_in_any_partition() {
        let now = abide_clock::now() + Duration::from_secs(60);
        let mut keeper = Keeper::new(LEASES, now, now - Duration::from_secs(1));
        let limits = Limits { concurrency: NonZeroU32::new(4), ..Limits::default() };
        let mut ask = |leader: u16| {
            let head_start = Duration::from_secs(600 * u64::from(leader));
            let claim = Claim { party: leader.into(), head_start, waited: head_start };
            let need = Need { from: PartitionId(leader), wanted: 100, running: 0, claim, standing: None };
            let (grant, _) = keeper.answer(LimitedSubject::named("service:S", &limits), need, true, now);
            grant.starts
        };
        assert_eq!([ask(0), ask(1)], [4, 0]);
        // With each request, all attempts of the leader have ended.
        assert_eq!([ask(0), ask(1), ask(1), ask(0), ask(1)], [0, 4, 4, 0, 4]);
    }

    #[test]
    fn a_leader_with_little_work_leaves_the_rest_to_the_others() {
        let starts = run("100/s", &[1_000, 0, 0]);
        assert!(starts[0] >= 980 && starts[1] == 0, "{starts:?}");
    }

    #[test]
    fn the_first_burst_of_a_client_depends_on_the_origin_of_its_rate() {
        let limits = Limits { burst: NonZeroU32::new(3), ..limits("3/day") };
        for (origin, expected) in [
            (RateOrigin::InheritedWildcard, [0, 3, 0]),
            (RateOrigin::InheritedName, [0, 0, 0]),
            (RateOrigin::New, [3, 0, 0]),
        ] {
            let begun = abide_clock::now();
            let mut keeper = Keeper::new(LEASES, begun, begun);
            let client = LimitedSubject { name: "client:ada", limits: &limits, origin };
            let need = Need { from: PartitionId(3), wanted: 5, running: 0, claim: Claim::default(), standing: None };
            let starts = [999, 1000, 60_000].map(|millis| {
                let now = begun + keeper.former_starts(begun) + Duration::from_millis(millis);
                keeper.confirm(now);
                let (grant, _) = keeper.answer(client, need, false, now);
                grant.starts
            });
            assert_eq!(starts, expected);
        }
    }

    #[test]
    fn subjects_that_are_not_in_use_are_forgotten() {
        let begun = abide_clock::now();
        let mut keeper = Keeper::new(LEASES, begun, begun);
        let mut now = begun + Duration::from_secs(60);
        for client in 0..10 * SUBJECTS_MIN {
            now += Duration::from_millis(1);
            keeper.confirm(now);
            let need = Need { from: PartitionId(3), wanted: 1, running: 0, claim: Claim::default(), standing: None };
            let client = format!("client:{client}");
            let (grant, _) = keeper.answer(LimitedSubject::named(&client, &limits("10/s")), need, false, now);
            assert_eq!(grant.starts, 1);
            assert!(keeper.subjects.len() <= 2 * SUBJECTS_MIN);
        }
    }

    #[test]
    fn attempts_from_before_a_rule_count_as_soon_as_all_leaders_have_reported_them() {
        let now = abide_clock::now() + Duration::from_secs(60);
        let mut keeper = Keeper::new(LEASES, now, now - Duration::from_secs(1));
        let leaders = [PartitionId(0), PartitionId(1)];
        let limits = Limits { concurrency: NonZeroU32::new(4), ..Limits::default() };
        // The rule has version 5.
        let mut report = |from: usize, rules: u64, running: u32| {
            keeper.hear_all(leaders[from], rules, true);
            let need = Need { from: leaders[from], wanted: 9, running, claim: Claim::default(), standing: None };
            let knows_all = keeper.reported(leaders.into_iter()) >= Some(5);
            let (grant, _) = keeper.answer(LimitedSubject::named("service:S", &limits), need, knows_all, now);
            grant.starts
        };
        assert_eq!((report(0, 4, 0), report(1, 4, 0)), (0, 0));
        assert_eq!((report(0, 5, 0), report(1, 4, 0)), (0, 0));
        assert_eq!(report(1, 5, 2), 1);
    }

    #[test]
    fn a_keeper_without_committed_records_grants_nothing() {
        let begun = abide_clock::now();
        let after = |millis| begun + Duration::from_millis(millis);
        let mut keeper = Keeper::new(LEASES, begun, begun);
        let starts = |keeper: &mut Keeper, now| {
            let need = Need { from: PartitionId(3), wanted: 5, running: 0, claim: Claim::default(), standing: None };
            let (grant, _) = keeper.answer(LimitedSubject::named("service:S", &limits("100/s")), need, false, now);
            grant.starts
        };
        assert_eq!(starts(&mut keeper, after(299)), 0, "a former keeper may grant");
        assert!(keeper.needs_record(after(299)));
        assert_eq!(starts(&mut keeper, after(700)), 0, "it may be deposed");
        keeper.confirm(after(690));
        assert_eq!(starts(&mut keeper, after(700)), 5);
    }
}
