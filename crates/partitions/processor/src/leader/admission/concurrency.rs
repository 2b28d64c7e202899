//! Decides which invocations may start under the rules of the rule book.
//!
//! There is a queue for each service, scope and limit key, the oldest invocation first. Invocations without a scope get a
//! queue when a rule applies to their service, handler, key or deployment. The head of a queue starts when all its levels
//! have room; a level is a subject of the rule book. Only attempts of this leader count, so that a new leader has to restore
//! nothing but the queues. Queues take turns; a queue whose head has to wait for a level is blocked until that level has
//! room. Start at [`Queues::pop`].
//!
//! **Invariant:** if a level has room and blocks queues, one of them is among the queues whose turn comes. If it gets room
//! at a known time, there is an alarm for that time.

mod describe;
mod invariants;
mod level;
mod queue;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_schema::RuleBook;
use abide_types::{InvocationId, QueueId, Timestamp};

use self::level::{Level, Place, Precedence, Room, Rules};
pub(crate) use self::queue::Queue;

/// Whether the turn of a queue comes.
#[derive(Debug, Clone, PartialEq, Eq)]
enum QueuePosition {
    /// The queue is empty, or an operator has paused it.
    Aside,
    /// It is among the queues that take turns.
    Turn,
    /// Its head has been waiting for this level since this time.
    Blocked(String, Instant),
}

#[derive(Debug)]
struct Waiting {
    /// Sorted by age: incarnations increase.
    entries: BTreeSet<(u64, InvocationId)>,
    position: QueuePosition,
}

/// The queues and counters of one partition.
#[derive(Debug)]
pub(crate) struct Queues {
    rules: Rules,
    queues: HashMap<Arc<Queue>, Waiting>,
    levels: HashMap<String, Level>,
    turns: BTreeMap<Place, Arc<Queue>>,
    next_place: u64,
    has_subjects: bool,
    /// Whether any rule has a priority.
    prioritized: bool,
    /// When levels get room or can be forgotten.
    alarms: BTreeSet<(Instant, String)>,
    /// Levels for which the keeper should be asked for starts, or should learn that attempts have ended.
    asking: BTreeSet<String>,
    /// Whether rules limit the concurrency of subjects that all partitions run.
    has_shared_concurrency: bool,
    paused: BTreeSet<QueueId>,
}

/// Attempts that a request to the keeper asks for at most.
const WANTED_MAX: u64 = 10_000;

impl Queues {
    /// Empty queues. Other leaders may have started attempts until `now`.
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            rules: Rules {
                book: Arc::default(),
                clock: (now, Timestamp::default()),
                begun: now,
            },
            queues: HashMap::default(),
            levels: HashMap::default(),
            turns: BTreeMap::new(),
            next_place: 0,
            has_subjects: false,
            prioritized: false,
            alarms: BTreeSet::new(),
            asking: BTreeSet::new(),
            has_shared_concurrency: false,
            paused: BTreeSet::new(),
        }
    }

    /// Whether any queue waits for its turn.
    pub(crate) fn has_turns(&self) -> bool {
        !self.turns.is_empty()
    }

    /// Whether there have been rules for other subjects than scopes. Queues can depend on them afterwards.
    pub(crate) fn has_subjects(&self) -> bool {
        self.has_subjects
    }

    /// The rules in force.
    pub(crate) fn book(&self) -> &RuleBook {
        &self.rules.book
    }

    /// Replaces the rules. Running attempts continue and count toward the new limits. `now` and `time` are the same moment.
    pub(crate) fn set_book(&mut self, book: Arc<RuleBook>, now: Instant, time: Timestamp) {
        self.has_subjects |= book.has_subjects();
        self.has_shared_concurrency = book.rules().any(|(pattern, rule)| {
            !rule.disabled && pattern.kind().spans_partitions() && rule.limits.concurrency.is_some()
        });
        self.prioritized = book.rules().any(|(_, rule)| rule.limits.priority > 0);
        self.rules.book = book;
        self.rules.clock = (now, time);
        let mut waiting = std::mem::take(&mut self.turns);
        for (name, level) in &mut self.levels {
            level.set_rules(name, &self.rules);
            waiting.append(&mut level.blocked);
        }
        self.alarms.clear();
        self.asking.clear();
        let names: Vec<String> = self.levels.keys().cloned().collect();
        for name in names {
            self.wake_one(&name, now);
        }
        for queue in waiting.into_values() {
            if let Some(waiting) = self.queues.get_mut(&queue) {
                waiting.position = QueuePosition::Aside;
            }
            self.give_turn(&queue, now);
        }
    }

    /// Lets pauses end at their dates after the time of day has jumped. `now` and `time` are the same moment.
    pub(crate) fn set_time(&mut self, now: Instant, time: Timestamp) {
        self.rules.clock = (now, time);
        let moved = (self.levels.iter_mut())
            .filter_map(|(name, level)| level.set_time(name, &self.rules).then(|| name.clone()));
        for name in moved.collect::<BTreeSet<_>>() {
            self.wake_one(&name, now);
        }
    }

    /// Pauses or resumes a queue. Running attempts continue.
    pub(crate) fn pause(&mut self, id: QueueId, paused: bool, now: Instant) {
        if paused {
            self.paused.insert(id);
        } else if self.paused.remove(&id) {
            let queues: Vec<_> = (self.queues.keys().filter(|queue| queue.id() == Some(id)))
                .cloned()
                .collect();
            for queue in queues {
                self.give_turn(&queue, now);
            }
        }
    }

    /// Whether a rule applies to a queue, or it is paused.
    pub(crate) fn is_restricted(&self, queue: &Queue) -> bool {
        let has_rule = |level: &String| self.rules.book.rule(level).is_some();
        self.is_paused(queue) || queue.levels.iter().any(has_rule)
    }

    /// Adds an invocation to its queue.
    pub(crate) fn push(
        &mut self,
        queue: &Arc<Queue>,
        incarnation: u64,
        id: InvocationId,
        now: Instant,
    ) {
        let waiting = self.queues.entry(queue.clone()).or_insert_with(|| Waiting {
            entries: BTreeSet::new(),
            position: QueuePosition::Aside,
        });
        waiting.entries.insert((incarnation, id));
        self.give_turn(queue, now);
    }

    /// The number of invocations in a queue.
    pub(crate) fn len(&self, queue: &Queue) -> usize {
        (self.queues.get(queue)).map_or(0, |waiting| waiting.entries.len())
    }

    /// Removes an invocation from its queue.
    pub(crate) fn remove(&mut self, queue: &Arc<Queue>, incarnation: u64, id: InvocationId) {
        if let Some(waiting) = self.queues.get_mut(queue) {
            waiting.entries.remove(&(incarnation, id));
            // An empty queue is dropped when its turn comes, or with the level it waits for.
            if waiting.entries.is_empty() && waiting.position == QueuePosition::Aside {
                self.queues.remove(queue);
            }
        }
    }

    /// Removes the next invocation that may start. It counts as running until [`Self::release`]. Invocations for which
    /// `startable` returns false are skipped.
    pub(crate) fn pop(
        &mut self,
        now: Instant,
        startable: impl Fn(&InvocationId) -> bool,
    ) -> Option<InvocationId> {
        let mut later = Vec::new();
        let mut found = None;
        while let Some((place, queue)) = self.turns.pop_first() {
            let Some(waiting) = self.queues.get_mut(&queue) else {
                continue;
            };
            waiting.position = QueuePosition::Aside;
            if waiting.entries.is_empty() {
                self.queues.remove(&queue);
                self.pass_on(&queue, now);
                continue;
            }
            if self.is_paused(&queue) {
                self.pass_on(&queue, now);
                continue;
            }
            if let Some(full) = self.full_level(&queue, now) {
                self.block(&queue, place, full, now);
                self.pass_on(&queue, now);
                continue;
            }
            let entry = waiting_of(&self.queues, &queue)
                .find(|(_, id)| startable(id))
                .copied();
            let Some(entry) = entry else {
                later.push((place, queue));
                continue;
            };
            for name in &queue.levels {
                self.level(name).enter(now);
            }
            if let Some(waiting) = self.queues.get_mut(&queue) {
                waiting.entries.remove(&entry);
            }
            self.give_turn(&queue, now);
            self.pass_on(&queue, now);
            found = Some(entry.1);
            break;
        }
        for (place, queue) in later {
            self.unblock(place, queue);
        }
        found
    }

    /// Counts an attempt that has started before there was a rule for these subjects.
    pub(crate) fn join(&mut self, subjects: &[String]) {
        for name in subjects {
            self.level(name).join();
        }
    }

    /// Stops counting an invocation that [`Self::pop`] returned.
    pub(crate) fn release(&mut self, queue: &Queue, now: Instant) {
        // The widest level first: otherwise queues that wait for the scope starve behind queues with the same limit key.
        for name in queue.levels.iter().rev() {
            if let Some(level) = self.levels.get_mut(name) {
                level.leave();
                self.wake_one(name, now);
            }
        }
    }

    /// Like [`Self::release`], for an invocation that did not start.
    pub(crate) fn give_back(&mut self, queue: &Queue, now: Instant) {
        for name in queue.levels.iter().rev() {
            if let Some(level) = self.levels.get_mut(name) {
                level.give_back();
                self.wake_one(name, now);
            }
        }
    }

    /// When [`Self::wake`] has something to do.
    pub(crate) fn next_wake(&self) -> Option<Instant> {
        self.alarms.first().map(|(at, _)| *at)
    }

    /// Unblocks queues of levels that have room again because time has passed.
    pub(crate) fn wake(&mut self, now: Instant) {
        while let Some((at, _)) = self.alarms.first()
            && *at <= now
            && let Some((_, name)) = self.alarms.pop_first()
        {
            self.wake_one(&name, now);
        }
    }

    /// Whether rules limit the concurrency of subjects that all partitions run.
    pub(crate) fn has_shared_concurrency(&self) -> bool {
        self.has_shared_concurrency
    }

    /// Whether [`Self::ask`] has something to ask for.
    pub(crate) fn wants_to_ask(&self) -> bool {
        !self.asking.is_empty()
    }

    /// The subjects for which the keeper should grant starts, with the number of invocations that wait and of attempts that run.
    /// `number` identifies the request. `complete` adds all subjects whose running attempts the keeper counts. Without an
    /// answer, it is repeated at `lost_at`.
    pub(crate) fn ask(
        &mut self,
        number: u64,
        complete: bool,
        now: Instant,
        lost_at: Instant,
    ) -> Vec<(String, u32, u32)> {
        let mut asked = Vec::new();
        if complete {
            let counted = (self.levels.iter()).filter(|(_, level)| level.is_counted_by_keeper());
            (self.asking).extend(counted.map(|(name, _)| name.clone()));
        }
        for name in std::mem::take(&mut self.asking) {
            let Some(level) = self.levels.get_mut(&name) else {
                continue;
            };
            let queues = (level.blocked.values()).filter(|queue| level.pause(queue, now).is_none());
            let queues = queues.filter_map(|queue| self.queues.get(queue));
            let wanted: u64 = queues.map(|waiting| waiting.entries.len() as u64).sum();
            level.ask(number, now, lost_at);
            self.alarms.insert((lost_at, name.clone()));
            let wanted = u32::try_from(wanted.min(WANTED_MAX)).unwrap_or(u32::MAX);
            asked.push((name, wanted, level.running));
        }
        asked
    }

    /// The keeper has answered request `number` with `starts` starts of a subject. They are valid for `lease` since the
    /// request.
    pub(crate) fn grant(
        &mut self,
        number: u64,
        (name, starts): (&str, u32),
        (lease, ask_again): (Duration, Duration),
        now: Instant,
    ) {
        if let Some(level) = self.levels.get_mut(name) {
            level.grant(number, starts, lease, now + ask_again);
            // The keeper has to learn which starts were not used.
            self.alarms.insert((now + lease, name.to_owned()));
            self.wake_one(name, now);
        }
    }

    /// The keeper says that attempts of a subject have ended elsewhere, so that others can start.
    pub(crate) fn ask_now(&mut self, name: &str, now: Instant) {
        if let Some(level) = self.levels.get_mut(name) {
            level.ask_now(now);
            self.wake_one(name, now);
        }
    }

    fn level(&mut self, name: &str) -> &mut Level {
        if !self.levels.contains_key(name) {
            let level = Level::new(name, &self.rules);
            self.levels.insert(name.to_owned(), level);
        }
        self.levels.get_mut(name).expect("it was just inserted")
    }

    /// The first level without room.
    fn full_level(&mut self, queue: &Queue, now: Instant) -> Option<String> {
        let mut levels = queue.levels.iter();
        let full = levels.find(|name| self.level(name).room(queue, now) != Room::Free);
        full.cloned()
    }

    fn is_paused(&self, queue: &Queue) -> bool {
        let id = queue.id().filter(|_| !queue.is_cancelled);
        id.is_some_and(|id| self.paused.contains(&id))
    }

    fn give_turn(&mut self, queue: &Arc<Queue>, now: Instant) {
        if self.is_paused(queue) {
            return;
        }
        let Some(waiting) = self.queues.get(queue) else {
            return;
        };
        if waiting.position != QueuePosition::Aside {
            return;
        }
        if waiting.entries.is_empty() {
            self.queues.remove(queue);
            return;
        }
        let head_start = self.head_start(queue);
        self.next_place += 1;
        let place = Place {
            precedence: match queue.is_cancelled {
                true => Precedence::Cancelled,
                false => Precedence::Normal,
            },
            since: now.checked_sub(head_start).unwrap_or(now),
            number: self.next_place,
        };
        self.unblock(place, queue.clone());
    }

    fn head_start(&mut self, queue: &Queue) -> Duration {
        if !self.prioritized {
            return Duration::ZERO;
        }
        let levels = queue.levels.iter();
        let head_starts = levels.map(|name| self.level(name).head_start());
        head_starts.max().unwrap_or_default()
    }

    fn block(&mut self, queue: &Arc<Queue>, place: Place, name: String, now: Instant) {
        self.level(&name).blocked.insert(place, queue.clone());
        if let Some(waiting) = self.queues.get_mut(queue) {
            waiting.position = QueuePosition::Blocked(name, now);
        }
    }

    /// Keeps the invariant after a queue's turn: the queue may be the one that a level with room had unblocked.
    fn pass_on(&mut self, queue: &Queue, now: Instant) {
        for name in queue.levels.iter().rev() {
            self.wake_one(name, now);
        }
    }

    /// Unblocks the first queue that waits for a level if the level has room. Forgets a level that is not in use.
    fn wake_one(&mut self, name: &str, now: Instant) {
        let Some(level) = self.levels.get_mut(name) else {
            return;
        };
        // The invocations of a queue can be cancelled or killed while it is blocked.
        while let Some(first) = level.blocked.first_entry()
            && let Some(waiting) = self.queues.get(first.get())
            && waiting.entries.is_empty()
        {
            self.queues.remove(&first.remove());
        }
        if level.should_report(now) {
            self.asking.insert(name.to_owned());
        }
        match level.unused_at(now) {
            Some(at) if at <= now => return drop(self.levels.remove(name)),
            Some(at) => {
                self.alarms.insert((at, name.to_owned()));
                return;
            }
            None => {}
        }
        let Some((_, first)) = level.blocked.first_key_value() else {
            return;
        };
        match level.room(first, now) {
            Room::Free => {
                if let Some((place, queue)) = level.blocked.pop_first() {
                    self.unblock(place, queue);
                }
            }
            Room::Ask(at) if at <= now => {
                self.asking.insert(name.to_owned());
            }
            Room::At(at) | Room::Ask(at) => {
                self.alarms.insert((at, name.to_owned()));
            }
            Room::Full => {}
        }
    }

    fn unblock(&mut self, place: Place, queue: Arc<Queue>) {
        if let Some(waiting) = self.queues.get_mut(&queue) {
            waiting.position = QueuePosition::Turn;
            self.turns.insert(place, queue);
        }
    }
}

fn waiting_of<'a>(
    queues: &'a HashMap<Arc<Queue>, Waiting>,
    queue: &Arc<Queue>,
) -> impl Iterator<Item = &'a (u64, InvocationId)> {
    queues
        .get(queue)
        .into_iter()
        .flat_map(|waiting| &waiting.entries)
}
