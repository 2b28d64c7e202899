//! Enforces the rules of operators in one partition: pauses, limits on concurrency, and rates.
//!
//! A *level* has the counters of one subject, such as a scope, a limit key or a service. A lane starts an attempt when
//! all its levels have room, and otherwise waits at the first level that has none. A level with room releases one
//! waiting lane at a time.
//!
//! Only the attempts of this leader count, so a new leader has nothing to restore. For subjects that span partitions, a
//! level holds the starts that the keeper has granted. Start at [`Rules::block`].

mod level;
mod usage;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_pacing::LimitedPlace;
use abide_schema::{Pattern, RuleBook};
use abide_types::{ConcurrencyScope, PartitionId, QueueId, Timestamp};

use self::level::{Context, Level, Room};
use crate::fair_queue::{QueuedLane, RankCounter};
use crate::keeper::{Grant, NEEDED_FOR, Need};
use crate::lane::levels_of;
use crate::rule_bucket::{RateOrigin, Takeover};

/// The largest number of starts that one request to the keeper asks for, for each subject.
const WANTED_MAX: usize = 10_000;

/// The levels and the paused queues of one partition.
#[derive(Debug)]
pub(crate) struct Rules {
    context: Context,
    pub(crate) levels: HashMap<String, Level>,
    pub(crate) paused: BTreeSet<QueueId>,
    /// The lanes that levels have released, and that the scheduler has not moved to its fair queue yet.
    pub(crate) freed: Vec<QueuedLane>,
    /// The times at which levels have to be checked again, because they may have room or can be deleted.
    alarms: BTreeSet<(Instant, String)>,
    /// The levels for the next request to the keeper. They need starts, or have to report that attempts have ended.
    asking: BTreeSet<String>,
    pub(crate) has_subjects: bool,
    pub(crate) has_shared_concurrency: bool,
    has_priorities: bool,
}

impl Rules {
    /// Begins without rules. A former leader may have started attempts until `now`.
    pub(crate) fn new(now: Instant) -> Self {
        let takeover = Takeover { begun: now, former_starts_end: now };
        Self {
            context: Context {
                book: Arc::default(),
                clock: (now, Timestamp::default()),
                takeover,
                inherited_rates: None,
            },
            levels: HashMap::default(),
            paused: BTreeSet::new(),
            freed: Vec::new(),
            alarms: BTreeSet::new(),
            asking: BTreeSet::new(),
            has_subjects: false,
            has_shared_concurrency: false,
            has_priorities: false,
        }
    }

    pub(crate) fn book(&self) -> &RuleBook {
        &self.context.book
    }

    pub(crate) fn origin(&self, pattern: &Pattern) -> RateOrigin {
        self.context.origin(pattern)
    }

    /// Replaces the rules, and releases all waiting lanes so that they are checked again.
    pub(crate) fn set_book(&mut self, book: Arc<RuleBook>, time: Timestamp, ranks: &mut RankCounter) {
        self.has_subjects |= book.has_subjects();
        self.has_shared_concurrency = book.rules().any(|(pattern, rule)| {
            !rule.disabled && pattern.kind().spans_partitions() && rule.limits.concurrency.is_some()
        });
        self.has_priorities = book.rules().any(|(_, rule)| rule.limits.priority > 0);
        self.context.set_book(book);
        self.context.clock = (ranks.now, time);
        for (name, level) in &mut self.levels {
            level.set_rules(name, &self.context);
            self.freed.extend(std::mem::take(&mut level.blocked).iter());
        }
        self.alarms.clear();
        self.asking.clear();
        for name in self.levels.keys().cloned().collect::<Vec<_>>() {
            self.wake_one(&name, ranks);
        }
    }

    /// Computes the ends of timed pauses again after the time of day has jumped.
    pub(crate) fn set_time(&mut self, time: Timestamp, ranks: &mut RankCounter) {
        self.context.clock = (ranks.now, time);
        let moved = self
            .levels
            .iter_mut()
            .filter_map(|(name, level)| level.set_time(name, &self.context).then(|| name.clone()));
        for name in moved.collect::<BTreeSet<_>>() {
            self.wake_one(&name, ranks);
        }
    }

    pub(crate) fn pause(&mut self, queue: QueueId, is_paused: bool) {
        if is_paused {
            self.paused.insert(queue)
        } else {
            self.paused.remove(&queue)
        };
    }

    pub(crate) fn is_paused(&self, queue: Option<QueueId>) -> bool {
        queue.is_some_and(|queue| self.paused.contains(&queue))
    }

    /// Whether a queue is paused, or a rule applies to one of the levels.
    pub(crate) fn restricts(&self, queue: Option<QueueId>, levels: &[String]) -> bool {
        self.is_paused(queue) || levels.iter().any(|level| self.book().rule(level).is_some())
    }

    /// Like [`Self::restricts`], but considers only the scope and limit key, and no other subjects.
    pub(crate) fn restricts_scope(&self, service: &str, concurrency_scope: &ConcurrencyScope) -> bool {
        let levels: Vec<_> = levels_of(concurrency_scope).collect();
        self.restricts(Some(concurrency_scope.queue(service)), &levels)
    }

    /// The place of an attempt that counts toward these levels. `None` if none of them limits concurrency.
    pub(crate) fn place(&self, levels: &[String]) -> Option<LimitedPlace> {
        let limited =
            || levels.iter().filter_map(|name| self.levels.get(name)).filter(|level| level.concurrency().is_some());
        limited().next().map(|_| LimitedPlace {
            demands: limited().map(|level| level.demand.clone()).collect(),
            counts_callbacks: limited().any(Level::counts_callbacks),
        })
    }

    /// Implements `Scheduler::on_needed`.
    pub(crate) fn on_needed(&mut self, name: &str, now: Instant) {
        if let Some(level) = self.levels.get_mut(name) {
            level.needed_until = Some(now + NEEDED_FOR);
            level.update_demand(now);
            self.alarms.insert((now + NEEDED_FOR, name.to_owned()));
        }
    }

    /// The head start of a lane with these levels: their highest priority, in seconds.
    pub(crate) fn head_start(&self, levels: &[String]) -> Duration {
        let levels = levels.iter().filter(|_| self.has_priorities);
        let priorities = levels.filter_map(|level| Some(self.book().limiting_rule(level)?.1.limits.priority));
        Duration::from_secs(priorities.max().unwrap_or(0).into())
    }

    /// The pattern of the rule that applies to a level.
    pub(crate) fn pattern(&self, level: &str, now: Instant) -> Option<String> {
        Some(self.levels.get(level)?.pattern(now)?.to_string())
    }

    /// Whether the first lane that waits at a level could pass it, although no alarm is due that would release it. Only
    /// the check of invariants uses this.
    pub(crate) fn has_room(&self, name: &str, now: Instant) -> bool {
        let level = &self.levels[name];
        let first = level.blocked.iter().next();
        first.is_some_and(|first| level.room(first, now) == Room::Free) && self.next_wake().is_none_or(|at| now < at)
    }

    /// Whether a pause or a limit that this partition counts would stop a lane, without making the lane wait. The lane
    /// itself finds that out only when it has its turn and a slot.
    pub(crate) fn would_block(&self, levels: &[String], turn: QueuedLane, now: Instant) -> bool {
        levels.iter().any(|name| {
            let new = || Level::new(name, &self.context).room(turn, now);
            let room = self.levels.get(name).map_or_else(new, |level| level.room(turn, now));
            matches!(room, Room::Full | Room::At(_))
        })
    }

    /// Makes a lane wait at the first of its levels without room, and returns the name of that level. `None` if all
    /// have room.
    pub(crate) fn block(&mut self, levels: &[String], turn: QueuedLane, now: Instant) -> Option<String> {
        let mut levels = levels.iter();
        let full = levels.find(|name| self.level(name).room(turn, now) != Room::Free)?;
        self.level(full).blocked.insert(turn);
        Some(full.clone())
    }

    /// Removes a lane from the level at which it waits, because its head has become empty.
    pub(crate) fn unblock(&mut self, level: &str, turn: QueuedLane) {
        self.level(level).blocked.remove(turn);
    }

    /// Counts an attempt that starts now.
    pub(crate) fn enter(&mut self, levels: &[String], now: Instant) {
        levels.iter().for_each(|name| self.level(name).enter(now));
    }

    /// Counts an attempt that is already running toward the concurrency of levels, but not toward their rates.
    pub(crate) fn join(&mut self, levels: &[String]) {
        levels.iter().for_each(|name| self.level(name).join());
    }

    /// Gives the levels back the start of an attempt that did not happen. The attempt still counts as running until
    /// [`Self::leave`].
    pub(crate) fn refund(&mut self, levels: &[String]) {
        levels.iter().for_each(|name| self.level(name).refund());
    }

    /// Stops counting an attempt, and releases the lanes that can use its room.
    pub(crate) fn leave(&mut self, levels: &[String], ranks: &mut RankCounter) {
        levels.iter().for_each(|name| self.level(name).leave(ranks.now));
        self.pass_on(levels, ranks);
    }

    /// Releases one waiting lane at each of these levels that has room.
    pub(crate) fn pass_on(&mut self, levels: &[String], ranks: &mut RankCounter) {
        for name in levels.iter().rev() {
            self.wake_one(name, ranks);
        }
    }

    pub(crate) fn next_wake(&self) -> Option<Instant> {
        self.alarms.first().map(|(at, _)| *at)
    }

    /// Releases lanes at the levels that have room again because time has passed.
    pub(crate) fn wake(&mut self, ranks: &mut RankCounter) {
        while self.next_wake().is_some_and(|at| at <= ranks.now)
            && let Some((_, name)) = self.alarms.pop_first()
        {
            self.wake_one(&name, ranks);
        }
    }

    pub(crate) fn wants_to_ask(&self) -> bool {
        !self.asking.is_empty()
    }

    /// Implements `Scheduler::ask_keeper`. `wanted` returns the number of invocations that a lane could start.
    pub(crate) fn ask(
        &mut self,
        (from, number): (PartitionId, u64),
        is_complete: bool,
        wanted: impl Fn(QueuedLane) -> usize,
        now: Instant,
        lost_at: Instant,
    ) -> Vec<(String, Need)> {
        let mut asked = Vec::new();
        if is_complete {
            let counted = self.levels.iter().filter(|(_, level)| level.is_counted_by_keeper());
            self.asking.extend(counted.map(|(name, _)| name.clone()));
        }
        for name in std::mem::take(&mut self.asking) {
            let Some(level) = self.levels.get_mut(&name) else {
                continue;
            };
            let lanes = level.blocked.iter().filter(|turn| level.pause(*turn, now).is_none());
            let wanted = lanes.map(&wanted).sum::<usize>().min(WANTED_MAX) as u32;
            let need = Need {
                from,
                wanted,
                running: level.running,
                claim: level.blocked.claim(now),
                standing: level.ask(number, wanted, now, lost_at),
            };
            self.alarms.insert((lost_at, name.clone()));
            asked.push((name, need));
        }
        asked
    }

    /// Implements `Scheduler::grant`.
    pub(crate) fn grant(
        &mut self,
        number: u64,
        (name, grant): (&str, Grant),
        lease: Duration,
        ranks: &mut RankCounter,
    ) {
        if let Some(level) = self.levels.get_mut(name) {
            level.grant(number, grant, lease, ranks.now);
            // When the lease has ended, the keeper has to learn which starts were not used.
            self.alarms.insert((ranks.now + lease, name.to_owned()));
            self.wake_one(name, ranks);
        }
    }

    /// Implements `Scheduler::ask_now`.
    pub(crate) fn ask_now(&mut self, name: &str, ranks: &mut RankCounter) {
        if let Some(level) = self.levels.get_mut(name) {
            level.ask_now(ranks.now);
            self.wake_one(name, ranks);
        }
    }

    fn level(&mut self, name: &str) -> &mut Level {
        if !self.levels.contains_key(name) {
            let level = Level::new(name, &self.context);
            self.levels.insert(name.to_owned(), level);
        }
        self.levels.get_mut(name).expect("it was just inserted")
    }

    /// Releases the first lane that waits at a level if the level has room. Otherwise sets an alarm or schedules a
    /// request to the keeper, if one of these can help. Deletes a level that is not in use.
    fn wake_one(&mut self, name: &str, ranks: &mut RankCounter) {
        let now = ranks.now;
        let Some(level) = self.levels.get_mut(name) else {
            return;
        };
        level.update_demand(now);
        if level.should_report(now) {
            self.asking.insert(name.to_owned());
        }
        match level.unused_at(now) {
            Some(at) if at <= now => {
                self.levels.remove(name);
                return;
            }
            Some(at) => {
                self.alarms.insert((at, name.to_owned()));
                return;
            }
            None => {}
        }
        let Some(first) = level.blocked.iter().next() else {
            return;
        };
        match level.room(first, now) {
            Room::Free => self.freed.extend(level.blocked.pop(ranks)),
            Room::Ask(at) if at <= now => _ = self.asking.insert(name.to_owned()),
            Room::At(at) | Room::Ask(at) => _ = self.alarms.insert((at, name.to_owned())),
            Room::Full => {}
        }
    }
}
