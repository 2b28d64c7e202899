//! Drives a scheduler as a partition's leader does. Invocations are numbers, in the order of their acceptance.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_scheduler::{Admitted, Blocked, Call, Limits, NewEntry, NodeLoad, Refusal, Scheduler, Unread};
use abide_schema::{Precondition, RuleBook, RuleChange};
use abide_state_machine::LaneId;
use abide_state_machine::proto as state;
use abide_types::{ConcurrencyScope, DeploymentId, InvocationId, PartitionKey, Timestamp};
use bytes::Bytes;

pub fn id(number: u64) -> InvocationId {
    InvocationId::new(PartitionKey(number), [0; 16])
}

pub fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[allow(clippy::disallowed_methods, reason = "tests need a first instant")]
pub fn first_instant() -> Instant {
    abide_clock::now() + Duration::from_secs(60)
}

/// The pace never holds anything back.
pub fn limits() -> Limits {
    Limits { recent_min: 1 << 30, ..Limits::default() }
}

/// A scope with its limit key, such as `s/a/x`.
pub fn concurrency_scope(reference: &str) -> ConcurrencyScope {
    let (scope, key) = reference.split_once('/').unzip();
    ConcurrencyScope { scope: scope.unwrap_or(reference).to_owned(), limit_key: key.map(str::to_owned) }
}

pub fn at_most(count: u32) -> abide_schema::Limits {
    abide_schema::Limits { concurrency: NonZeroU32::new(count), ..Default::default() }
}

pub struct Leader {
    pub scheduler: Scheduler,
    pub now: Instant,
    pub slots: usize,
    /// Whether services begin their responses.
    pub answers: bool,
    pub running: BTreeSet<u64>,
    /// All that have not ended.
    pub open: BTreeMap<u64, NewEntry>,
    pub book: Arc<RuleBook>,
    /// The rows of the lanes, with their due times.
    disk: BTreeMap<(LaneId, Bytes), (u64, Instant)>,
    rows: BTreeMap<u64, (LaneId, Bytes)>,
    in_memory: BTreeSet<u64>,
    begun: Instant,
    accepted: u64,
    deferred: u64,
}

impl Leader {
    pub fn new(limits: Limits) -> Self {
        Self::on(&Arc::default(), limits, first_instant())
    }

    pub fn on(node: &Arc<NodeLoad>, limits: Limits, now: Instant) -> Self {
        Self {
            scheduler: Scheduler::new(limits, 1, node, now),
            now,
            slots: usize::MAX,
            answers: true,
            running: BTreeSet::new(),
            open: BTreeMap::new(),
            book: Arc::default(),
            disk: BTreeMap::new(),
            rows: BTreeMap::new(),
            in_memory: BTreeSet::new(),
            begun: now,
            accepted: 0,
            deferred: 0,
        }
    }

    /// Replaces all rules. The time of day is the time since the leader has begun.
    pub fn set_rules(&mut self, rules: &[(&str, abide_schema::Limits)]) {
        let changes = rules.iter().map(|(pattern, limits)| RuleChange {
            pattern: pattern.parse().unwrap(),
            limits: limits.clone(),
            description: None,
            disabled: false,
            precondition: Precondition::None,
        });
        let time = Timestamp(0).plus(self.now - self.begun);
        let book = RuleBook::default().with(&changes.collect::<Vec<_>>(), time);
        self.book = Arc::new(book.unwrap());
        self.scheduler.set_book(self.book.clone(), self.now, time);
    }

    /// Accepts an invocation of `S/h`, `S/h in SCOPE/KEY` or `S/h for SUBJECT`.
    pub fn send(&mut self, target: &str) -> u64 {
        self.accept(target, None)
    }

    /// Like [`Self::send`], for a call of `S/h`. With a key, the handler is shared.
    pub fn call(&mut self, key: Option<&str>) -> Result<u64, Refusal> {
        self.call_in(None, key)
    }

    pub fn call_in(&mut self, scope: Option<&str>, key: Option<&str>) -> Result<u64, Refusal> {
        let call = Call { handler: self.scheduler.handler("S/h"), scope, key, is_shared: true };
        let admitted = self.scheduler.admit(call, self.now)?;
        let target = scope.map_or("S/h".to_owned(), |scope| format!("S/h in {scope}"));
        Ok(self.accept(&target, Some(admitted)))
    }

    /// The client of a call leaves.
    pub fn depart(&mut self, number: u64) {
        self.scheduler.depart(&id(number), self.now);
        self.set_awaited(number, false);
    }

    fn accept(&mut self, target: &str, call: Option<Admitted>) -> u64 {
        let number = self.accepted;
        let words = target.split(' ').collect::<Vec<_>>();
        let after = |word| (words.get(1) == Some(&word)).then(|| words[2]);
        let entry = NewEntry {
            id: id(number),
            age: number,
            handler: self.scheduler.handler(words[0]),
            concurrency_scope: after("in").map(concurrency_scope),
            tenant: String::new(),
            subjects: after("for").map(str::to_owned).into_iter().collect(),
            is_cancelled: false,
            is_awaited: false,
            has_run: false,
        };
        self.accepted += 1;
        if let Some(call) = call {
            self.scheduler.accept(id(number), call);
        }
        self.open.insert(number, entry);
        self.load(number);
        self.scheduler.enqueue(&id(number));
        number
    }

    /// A client begins to wait for an invocation, or stops.
    pub fn set_awaited(&mut self, number: u64, is_awaited: bool) {
        let row = self.rows.get(&number).cloned();
        if let Some(row) = row.filter(|row| is_awaited && !self.scheduler.keeps_order(row.0))
            && self.load(number)
        {
            let wait = self.disk[&row].1.saturating_duration_since(self.now);
            self.scheduler.recall(&id(number), row.0, wait);
        }
        self.scheduler.set_awaited(&id(number), is_awaited);
    }

    pub fn cancel(&mut self, number: u64) {
        self.open.get_mut(&number).unwrap().is_cancelled = true;
        self.delete_row(number);
        if self.load(number) { self.scheduler.enqueue(&id(number)) } else { self.scheduler.cancel(&id(number)) }
    }

    /// The invocation succeeds, or is killed.
    pub fn end(&mut self, number: u64) {
        if self.running.remove(&number) {
            self.scheduler.progressed(&id(number));
        }
        self.delete_row(number);
        self.scheduler.remove(&id(number));
        self.in_memory.remove(&number);
        self.open.remove(&number);
    }

    pub fn fail(&mut self, number: u64, delay: Duration) {
        assert!(self.running.remove(&number));
        self.scheduler.retry(&id(number), self.now + delay);
    }

    pub fn why(&self, number: u64) -> Option<Blocked> {
        let stored = || {
            let row = self.rows.get(&number).filter(|_| !self.in_memory.contains(&number))?;
            self.scheduler.why_in(row.0, self.disk[row].1 <= self.now)
        };
        Some(self.scheduler.why(&id(number)).or_else(stored)?.blocked)
    }

    /// Lets time pass, and returns what starts then.
    pub fn after(&mut self, time: Duration) -> Vec<u64> {
        self.now += time;
        self.start()
    }

    /// Does all that the scheduler asks for, and returns what has started.
    pub fn start(&mut self) -> Vec<u64> {
        let mut started = Vec::new();
        self.scheduler.wake(false, self.now);
        loop {
            while self.defer() | self.read() {}
            self.scheduler.lacks_slots = self.slots <= self.running.len();
            let next = (!self.scheduler.lacks_slots).then(|| self.scheduler.next(self.now));
            if let Some(id) = next.flatten() {
                started.push(self.begin(id));
            } else if !(self.defer() | self.read()) {
                return started;
            }
        }
    }

    /// Each service has its own deployment.
    pub fn begin(&mut self, id: InvocationId) -> u64 {
        let (service, _) = self.scheduler.names(self.open[&id.partition_key().0].handler);
        let deployment = Some(DeploymentId(service.as_bytes()[0].into()));
        let number = id.partition_key().0;
        let handler = self.scheduler.began(&id, deployment).unwrap();
        if self.answers {
            self.scheduler.answered(handler, Duration::ZERO);
        }
        self.delete_row(number);
        self.open.get_mut(&number).unwrap().has_run = true;
        assert!(self.running.insert(number), "{number} runs once");
        number
    }

    /// Checks the invariants, after [`Self::start`].
    pub fn check(&self) {
        self.scheduler.check_invariants();
        for number in self.open.keys() {
            let row = self.rows.get(number).map(|(lane, key)| (*lane, &key[..]));
            self.scheduler.check_invocation(&id(*number), row);
        }
        let waiting: u64 = self.scheduler.waiting().iter().sum();
        assert_eq!(waiting as usize, self.open.len() - self.running.len());
    }

    /// Adds an invocation to the scheduler unless it is in memory.
    fn load(&mut self, number: u64) -> bool {
        let is_new = self.in_memory.insert(number);
        if is_new {
            self.scheduler.add(self.open[&number].clone());
        }
        is_new
    }

    fn delete_row(&mut self, number: u64) {
        if let Some(row) = self.rows.remove(&number) {
            self.disk.remove(&row);
            self.scheduler.on_undeferred(&id(number), row.0);
        }
    }

    fn rows_of(&self, lane: LaneId, from: Bytes) -> impl Iterator<Item = (&Bytes, u64, Instant)> {
        let rows = self.disk.range((lane, from)..);
        let rows = rows.take_while(move |((of, _), _)| *of == lane);
        rows.map(|((_, key), (number, due))| (key, *number, *due))
    }

    fn defer(&mut self) -> bool {
        let deferrals = self.scheduler.take_deferrals();
        for deferral in &deferrals {
            let number = deferral.id.partition_key().0;
            let lane = deferral.description.id();
            self.scheduler.release(&deferral.id);
            self.delete_row(number);
            self.deferred += 1;
            let due = deferral.due.unwrap_or(self.begun);
            let order = [(due - self.begun).as_millis() as u64, self.deferred];
            let from = Bytes::from(order.map(u64::to_be_bytes).concat());
            self.disk.insert((lane, from.clone()), (number, due));
            self.rows.insert(number, (lane, from.clone()));
            let stored = state::StoredLane {
                lane: Some(deferral.description.clone()),
                length: self.rows_of(lane, Bytes::new()).count() as u64,
                deferred_at: 0,
            };
            self.scheduler.add_rows(stored, Unread { from, due });
            if self.scheduler.on_deferred(&deferral.id, lane) {
                self.in_memory.remove(&number);
            }
        }
        !deferrals.is_empty()
    }

    fn read(&mut self) -> bool {
        let Some(read) = self.scheduler.next_read(self.now) else {
            return false;
        };
        let mut found = Vec::new();
        let mut unread = None;
        let rows = self.rows_of(read.lane, read.from);
        for (key, number, due) in rows.filter(|(_, number, _)| !self.in_memory.contains(number)) {
            if self.now < due || found.len() == read.count {
                let from = key.clone();
                unread = Some(Unread { from, due });
                break;
            }
            found.push(number);
        }
        for number in found {
            self.load(number);
            self.scheduler.recall(&id(number), read.lane, Duration::ZERO);
        }
        self.scheduler.on_read(read.lane, unread);
        true
    }

    /// Ends the running attempts one after the other until nothing starts, and returns the order of the starts.
    pub fn drain(&mut self) -> Vec<u64> {
        let mut order = self.start();
        while let Some(number) = self.running.first().copied() {
            self.end(number);
            order.extend(self.start());
        }
        order
    }
}
