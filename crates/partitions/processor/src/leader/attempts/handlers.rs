//! The share of each handler in the attempts of a partition.
//!
//! Handlers with ready invocations take turns. A handler with many failing invocations can retry them only at a low rate,
//! until retries succeed again. Start at [`Handlers::pop_ready`] and [`Handler::may_retry`].

use std::collections::{BTreeSet, VecDeque};
use std::ops::{Index, IndexMut};
use std::sync::Arc;
use std::time::Duration;

use abide_clock::random::HashMap;
use abide_clock::{Bucket, Instant, Pace};
use abide_types::InvocationId;

use super::pacing::{PERIOD, Period, Recent};
use crate::handler_load::{HandlerLoad, HandlerLoads, RetryShare};
use crate::limits::AttemptLimits;

/// A retry that makes progress pays for this many others. Above one, so that the rate grows exponentially after a recovery.
const RETRIES_A_SUCCESS: u32 = 5;
/// The attempts that each leader can run, however many of the other leaders the service has not answered.
const RUNNING_MIN: usize = 4;
/// Invocations that no client waits for are refused when the backlog needs this long to start.
const BACKLOG_TIME_MAX: Duration = Duration::from_secs(10);

/// Identifies a handler in one term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HandlerId(usize);

/// One of two lines that take turns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Line {
    /// Ready invocations that clients wait for, and retries of those that have only begun to fail.
    Urgent,
    Other,
}

/// What has become of an invocation in a line. Entries are not removed when an invocation leaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Entry {
    Gone,
    /// It moves to the end of its line.
    NotYet,
    Ready,
}

/// Two lines of invocations.
#[derive(Debug, Default)]
pub(super) struct Lines {
    lines: [VecDeque<InvocationId>; 2],
    next: usize,
}

impl Lines {
    pub(super) fn len(&self, line: Line) -> usize {
        self.lines[line as usize].len()
    }

    pub(super) fn contains(&self, id: &InvocationId) -> bool {
        self.lines.iter().flatten().any(|entry| entry == id)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lines.iter().all(VecDeque::is_empty)
    }

    fn pop(&mut self, entry: impl Fn(&InvocationId) -> Entry) -> Option<InvocationId> {
        for _ in 0..2 {
            let line = &mut self.lines[self.next];
            self.next = 1 - self.next;
            for _ in 0..line.len() {
                let id = line.pop_front()?;
                match entry(&id) {
                    Entry::Gone => {}
                    Entry::NotYet => line.push_back(id),
                    Entry::Ready => return Some(id),
                }
            }
        }
        None
    }
}

/// The invocations of one handler that are in memory.
#[derive(Debug)]
pub(super) struct Handler {
    pub(super) service: String,
    pub(super) name: String,
    /// Those without a queue of the rules that wait for a slot.
    pub(super) ready: Lines,
    /// Those that wait for `retries`.
    pub(super) limited: Lines,
    /// The number of those that back off or are limited.
    pub(super) retrying: usize,
    /// The number of running attempts.
    pub(super) running: usize,
    /// Its starts, in periods since `begun`.
    starts: Recent,
    begun: Instant,
    retries: Bucket,
    /// Held while `limited` is not empty.
    share: Option<RetryShare>,
    /// The number of shares for which `retries` has its pace.
    shares: u32,
    has_turn: bool,
    pub(super) load: Arc<HandlerLoad>,
}

impl Handler {
    /// Takes a retry from the handler's share, if one is left.
    pub(super) fn may_retry(&mut self, now: Instant) -> bool {
        let is_open = self.retries.check(now).is_ok();
        if is_open {
            self.retries.take(now);
        }
        is_open
    }

    /// A retry has made progress.
    pub(super) fn on_retry_succeeded(&mut self) {
        (0..RETRIES_A_SUCCESS).for_each(|_| self.retries.give_back());
    }

    pub(super) fn count_start(&mut self, now: Instant) {
        self.starts.add(Period::after(now - self.begun));
    }

    /// The number of starts in the last complete period.
    fn starts(&self, now: Instant) -> usize {
        self.starts.get(Period::after(now - self.begun))[1]
    }

    /// Whether its service has enough attempts that it has not begun.
    pub(super) fn is_held_back(&self, now: Instant) -> bool {
        RUNNING_MIN <= self.running && self.load.unanswered.is_full(now)
    }

    /// The length of the backlog from which a saturated partition refuses to add to it.
    pub(super) fn backlog_max(&self, now: Instant) -> u64 {
        let periods = BACKLOG_TIME_MAX.as_millis() / PERIOD.as_millis();
        self.starts(now) as u64 * periods as u64
    }
}

/// The handlers that have had invocations in this term.
#[derive(Debug)]
pub(super) struct Handlers {
    all: Vec<Handler>,
    /// By `service/handler`.
    ids: HashMap<String, HandlerId>,
    /// Those with ready invocations.
    turns: VecDeque<HandlerId>,
    /// Those with limited invocations.
    limited: BTreeSet<HandlerId>,
    limits: AttemptLimits,
    loads: Arc<HandlerLoads>,
    begun: Instant,
}

impl Handlers {
    pub(super) fn new(limits: AttemptLimits, loads: Arc<HandlerLoads>, now: Instant) -> Self {
        Self {
            all: Vec::new(),
            ids: HashMap::default(),
            turns: VecDeque::new(),
            limited: BTreeSet::new(),
            limits,
            loads,
            begun: now,
        }
    }

    pub(super) fn find(&self, name: &str) -> Option<HandlerId> {
        self.ids.get(name).copied()
    }

    /// The handler with the name `service/handler`.
    pub(super) fn id(&mut self, name: &str) -> HandlerId {
        if let Some(id) = self.find(name) {
            return id;
        }
        let id = HandlerId(self.all.len());
        let (service, handler) = name.split_once('/').unwrap_or((name, ""));
        self.all.push(Handler {
            service: service.to_owned(),
            name: handler.to_owned(),
            ready: Lines::default(),
            limited: Lines::default(),
            retrying: 0,
            running: 0,
            starts: Recent::default(),
            begun: self.begun,
            // The former leader may have used the burst, and a new one has more urgent work.
            retries: Bucket::empty(retry_pace(&self.limits, 1), self.begun),
            share: None,
            shares: 1,
            has_turn: false,
            load: self.loads.of(name, &self.limits, abide_clock::now()),
        });
        self.ids.insert(name.to_owned(), id);
        id
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (HandlerId, &Handler)> {
        (self.all.iter().enumerate()).map(|(index, handler)| (HandlerId(index), handler))
    }

    pub(super) fn push_ready(&mut self, of: HandlerId, line: Line, id: InvocationId) {
        let handler = &mut self.all[of.0];
        handler.ready.lines[line as usize].push_back(id);
        if !std::mem::replace(&mut handler.has_turn, true) {
            self.turns.push_back(of);
        }
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.turns.is_empty()
    }

    /// The number of entries in the lines of ready invocations.
    pub(super) fn ready(&self) -> usize {
        let lines = self.turns.iter().flat_map(|of| &self[*of].ready.lines);
        lines.map(VecDeque::len).sum()
    }

    /// Removes the next invocation of the first handler that `may_start`.
    pub(super) fn pop_ready(
        &mut self,
        may_start: impl Fn(&Handler) -> bool,
        entry: impl Fn(&InvocationId) -> Entry,
    ) -> Option<InvocationId> {
        for _ in 0..self.turns.len() {
            let of = self.turns.pop_front()?;
            let handler = &mut self.all[of.0];
            let found = may_start(handler).then(|| handler.ready.pop(&entry));
            handler.has_turn = !handler.ready.is_empty();
            if handler.has_turn {
                self.turns.push_back(of);
            }
            if let Some(Some(id)) = found {
                return Some(id);
            }
        }
        None
    }

    pub(super) fn push_limited(&mut self, of: HandlerId, line: Line, id: InvocationId) {
        let handler = &mut self.all[of.0];
        handler.limited.lines[line as usize].push_back(id);
        (handler.share).get_or_insert_with(|| handler.load.share_retries());
        self.limited.insert(of);
    }

    /// Removes a limited invocation whose handler has a retry left.
    pub(super) fn pop_limited(
        &mut self,
        now: Instant,
        entry: impl Fn(&InvocationId) -> Entry,
    ) -> Option<InvocationId> {
        loop {
            let is_open = |of: &&HandlerId| self.all[of.0].retries.check(now).is_ok();
            let of = *self.limited.iter().find(is_open)?;
            let handler = &mut self.all[of.0];
            let found = handler.limited.pop(&entry);
            let shares = handler.load.retry_shares();
            if std::mem::replace(&mut handler.shares, shares) != shares {
                handler.retries = (handler.retries).adjusted(retry_pace(&self.limits, shares), now);
            }
            if found.is_none() || handler.limited.is_empty() {
                self.limited.remove(&of);
                handler.share = None;
            }
            if found.is_some() {
                handler.retries.take(now);
                return found;
            }
        }
    }

    /// When [`Self::pop_limited`] returns the next one.
    pub(super) fn next_retry(&self) -> Option<Instant> {
        let handlers = self.limited.iter();
        handlers.map(|of| self.all[of.0].retries.opens_at()).min()
    }
}

/// The retries of one of the leaders that share them.
fn retry_pace(limits: &AttemptLimits, shares: u32) -> Pace {
    let interval = Duration::from_secs(shares.into()) / limits.failing_retries_rate.get();
    Pace::with_starts(interval, limits.failing_retries_burst)
}

impl Index<HandlerId> for Handlers {
    type Output = Handler;

    fn index(&self, id: HandlerId) -> &Handler {
        &self.all[id.0]
    }
}

impl IndexMut<HandlerId> for Handlers {
    fn index_mut(&mut self, id: HandlerId) -> &mut Handler {
        &mut self.all[id.0]
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use abide_types::PartitionKey;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn id(number: u64) -> InvocationId {
        InvocationId::new(PartitionKey(number), [0; 16])
    }

    fn handlers(now: Instant) -> (Handlers, HandlerId) {
        handlers_of(Arc::default(), now)
    }

    fn handlers_of(loads: Arc<HandlerLoads>, now: Instant) -> (Handlers, HandlerId) {
        let limits = AttemptLimits {
            failing_retries_rate: NonZeroU32::MIN,
            ..AttemptLimits::default()
        };
        let mut handlers = Handlers::new(limits, loads, now);
        let first = handlers.id("S/first");
        (handlers, first)
    }

    #[test]
    fn handlers_and_their_lines_take_turns() {
        let now = abide_clock::now();
        let (mut handlers, first) = handlers(now);
        let second = handlers.id("S/second");
        for number in 1..=3 {
            handlers.push_ready(first, Line::Other, id(number));
        }
        handlers.push_ready(first, Line::Urgent, id(4));
        handlers.push_ready(second, Line::Other, id(5));
        let order = std::iter::from_fn(|| handlers.pop_ready(|_| true, |_| Entry::Ready));
        assert_eq!(order.collect::<Vec<_>>(), [4, 5, 1, 2, 3].map(id));
        assert!(!handlers.has_ready());
    }

    #[test]
    fn a_successful_retry_allows_several_others() {
        let now = abide_clock::now();
        let (mut handlers, first) = handlers(now);
        for number in 0..99 {
            handlers.push_limited(first, Line::Other, id(number));
        }
        let retries = |handlers: &mut Handlers| {
            std::iter::from_fn(|| handlers.pop_limited(now + SECOND, |_| Entry::Ready)).count()
        };
        assert_eq!(retries(&mut handlers), 1);
        assert_eq!(handlers.next_retry(), Some(now + 2 * SECOND));
        handlers[first].on_retry_succeeded();
        assert_eq!(retries(&mut handlers), 5);
    }

    #[test]
    fn the_leaders_of_a_node_share_its_retries() {
        let (now, loads) = (abide_clock::now(), Arc::<HandlerLoads>::default());
        let (mut one, first) = handlers_of(loads.clone(), now);
        let (mut other, _) = handlers_of(loads, now);
        for number in 0..9 {
            one.push_limited(first, Line::Other, id(number));
            other.push_limited(first, Line::Other, id(number));
        }
        assert!(one.pop_limited(now + SECOND, |_| Entry::Ready).is_some());
        assert_eq!(one.next_retry(), Some(now + 3 * SECOND));
        drop(other);
        assert!(
            one.pop_limited(now + 3 * SECOND, |_| Entry::Ready)
                .is_some()
        );
        assert_eq!(one.next_retry(), Some(now + 4 * SECOND));
    }
}
