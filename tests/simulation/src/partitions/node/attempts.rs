//! Watches what leaders ask their invokers to do. Start at [`Attempts::watch`].
//!
//! - A leader retries no sooner and no more often than the policy says, and gives up only after the last attempt.
//!   [`Visits`] counts the attempts of all leaders together.
//! - The count of retries that a handler receives begins again when the handler has stored a step, also after a
//!   failover.
//! - A leader runs no more attempts at once than a rule allows, and all leaders together keep its rate.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, sleep};
use abide_invoker::Invoker;
use abide_invoker::api::{Attempt, AttemptHandle, Effect, Effects, Retry, ToAttempt};
use abide_log::BoxFuture;
use abide_processor::RunAttempts;
use abide_types::InvocationId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use crate::control::checks::Checks;
use crate::partitions::services::catalogue::{
    BACK_OFF, CONCURRENCY, NESTED_CONCURRENCY, RATE, always_fails, limit_key,
};
use crate::partitions::visits::{ATTEMPTS_MAX, Visits};

/// The journal of `Climber` has this many entries when its step is stored: the input, the step and its result.
const CLIMBED_ENTRIES: usize = 3;

/// What the leaders of all nodes have started. Clones share it.
#[derive(Clone)]
pub(crate) struct Attempts {
    state: Arc<Mutex<State>>,
    checks: Checks,
    visits: Visits,
}

#[derive(Default)]
struct State {
    /// Each leader has its own channel for effects, which identifies it.
    leaders: Vec<mpsc::WeakSender<Effects>>,
    failures: BTreeMap<(InvocationId, LeaderId), Failures>,
    /// The length of the journal with which the last attempt began.
    journals: BTreeMap<InvocationId, usize>,
    /// The attempts of `Climber` that began after its step was stored.
    climbed: BTreeMap<InvocationId, u32>,
    /// The leader of the last attempt.
    last_leaders: BTreeMap<InvocationId, LeaderId>,
    /// Invocations that a client may have resumed, which resets the count.
    released: Vec<InvocationId>,
    /// An attempt counts until its leader drops the handle. One that a move has stopped ends a little later.
    running: BTreeMap<(LeaderId, String), Vec<mpsc::WeakSender<ToAttempt>>>,
    /// The starts of `Limited` in the last second.
    starts: VecDeque<Instant>,
}

type LeaderId = usize;

/// The failed attempts of an invocation under one leader.
struct Failures {
    count: u32,
    /// Those since an entry was last stored. The delay grows only with these.
    streak: u32,
    last_at: Instant,
}

impl Attempts {
    pub(crate) fn new(checks: Checks, visits: Visits) -> Self {
        Self { state: Arc::default(), checks, visits }
    }

    /// Passes the attempts of a node's leaders to its invoker. The effects of programs arrive after `lag`.
    pub(super) fn watch(&self, invoker: Invoker, lag: Duration) -> Arc<dyn RunAttempts> {
        Arc::new(Watched { invoker, attempts: self.clone(), lag })
    }

    /// Checks that an invocation has used all of its attempts, and stops counting them.
    pub(crate) fn check_exhausted(&self, id: InvocationId) -> Result<(), String> {
        let mut state = self.state.lock();
        state.released.push(id);
        let failures = state.failures.range((id, 0)..=(id, LeaderId::MAX));
        // The service does not see attempts that fail on the way.
        match failures.map(|(_, failures)| failures.count).sum::<u32>() {
            count if count >= ATTEMPTS_MAX => Ok(()),
            count => Err(format!("{id} was given up after {count} failures")),
        }
    }

    fn started(&self, leader: LeaderId, attempt: &Attempt) -> Result<(), String> {
        let id = attempt.invocation;
        let service = &attempt.target.service;
        let mut state = self.state.lock();
        if always_fails(service) && state.last_leaders.insert(id, leader).is_some_and(|last| last != leader) {
            self.visits.excuse(id, 1);
        }
        let entries = attempt.journal.len();
        let has_progressed = state.journals.insert(id, entries).is_some_and(|before| before < entries);
        if has_progressed && let Some(failures) = state.failures.get_mut(&(id, leader)) {
            failures.streak = 1;
        }
        if service == "Climber" && entries >= CLIMBED_ENTRIES {
            let attempts = state.climbed.entry(id).or_default();
            // The attempt that has stored the step can have failed too.
            *attempts += 1;
            if *attempts < attempt.retry_count {
                let count = attempt.retry_count;
                return Err(format!("{id} has {count} retries in {attempts} attempts since its step"));
            }
        } else if let Some(Failures { count, streak, last_at }) = state.failures.get(&(id, leader))
            && !state.released.contains(&id)
        {
            let waited = now() - *last_at;
            if *count >= ATTEMPTS_MAX || waited < BACK_OFF * (1 << (streak - 1)) {
                return Err(format!("{id} is retried {waited:?} after failure {count}"));
            }
        }
        for (subject, limit) in limits(attempt) {
            let running = state.running.entry((leader, subject.clone())).or_default();
            running.retain(|handle| handle.strong_count() > 0);
            let running = running.len() as u32 + 1;
            if limit < running {
                return Err(format!("a leader runs {running} attempts of {subject}"));
            }
        }
        if service == "Limited" {
            let starts = &mut state.starts;
            starts.retain(|at| now() - *at < Duration::from_secs(1));
            starts.push_back(now());
            if starts.len() as u32 > RATE.0 + RATE.1 {
                return Err(format!("{} attempts of {service} in a second", starts.len()));
            }
        }
        Ok(())
    }

    fn ended(&self, leader: LeaderId, id: InvocationId, service: &str, last: Option<&Effect>) {
        let mut state = self.state.lock();
        if matches!(last, Some(Effect::Failed(failure)) if failure.retry == Retry::Policy) && always_fails(service) {
            let none = Failures { count: 0, streak: 0, last_at: now() };
            let failures = state.failures.entry((id, leader)).or_insert(none);
            failures.count += 1;
            failures.streak += 1;
            failures.last_at = now();
        } else if service == "Climber" && matches!(last, Some(Effect::Failed(_))) {
            // The connection can break while the handler works, which then fails unnoticed.
            self.visits.excuse(id, 1);
        }
    }

    fn leader(&self, effects: &mpsc::Sender<Effects>) -> LeaderId {
        let leaders = &mut self.state.lock().leaders;
        let is_it =
            |known: &mpsc::WeakSender<Effects>| known.upgrade().is_some_and(|sender| sender.same_channel(effects));
        leaders.iter().rposition(is_it).unwrap_or_else(|| {
            leaders.push(effects.downgrade());
            leaders.len() - 1
        })
    }
}

struct Watched {
    invoker: Invoker,
    attempts: Attempts,
    lag: Duration,
}

impl RunAttempts for Watched {
    fn invoker(&self) -> Option<&Invoker> {
        Some(&self.invoker)
    }

    fn try_slot(&self) -> Option<OwnedSemaphorePermit> {
        self.invoker.try_slot()
    }

    fn try_reserved_slot(&self) -> Option<(OwnedSemaphorePermit, f64)> {
        self.invoker.try_reserved_slot()
    }

    fn slot(&self) -> BoxFuture<'static, Option<OwnedSemaphorePermit>> {
        Box::pin(self.invoker.slot())
    }

    fn start(&self, slot: OwnedSemaphorePermit, attempt: Attempt, effects: mpsc::Sender<Effects>) -> AttemptHandle {
        let id = attempt.invocation;
        let service = attempt.target.service.clone();
        tracing::debug!(%id, service, journal = attempt.journal.len(), "attempt");
        if service == "Programs" && !self.lag.is_zero() {
            return self.invoker.start(slot, attempt, delayed(effects, self.lag));
        }
        let limits = limits(&attempt);
        if limits.is_empty() && !always_fails(&service) {
            return self.invoker.start(slot, attempt, effects);
        }
        let attempts = self.attempts.clone();
        let leader = attempts.leader(&effects);
        if let Err(violation) = attempts.started(leader, &attempt) {
            attempts.checks.fail(violation);
        }
        let (sender, mut reported) = mpsc::channel::<Effects>(1);
        tokio::spawn(async move {
            while let Some(batch) = reported.recv().await {
                let last = batch.effects.last();
                if last.is_some_and(Effect::is_terminal) {
                    attempts.ended(leader, id, &service, last);
                    // Without a leader, another one starts the next attempt.
                    drop(effects.send(batch).await);
                    return;
                }
                drop(effects.send(batch).await);
            }
        });
        let handle = self.invoker.start(slot, attempt, sender);
        let running = &mut self.attempts.state.lock().running;
        for (subject, _) in limits {
            let of_subject = running.entry((leader, subject)).or_default();
            of_subject.push(handle.sender.downgrade());
        }
        handle
    }
}

/// The rules on concurrency that apply to an attempt: what each one counts, and its limit.
fn limits(attempt: &Attempt) -> Vec<(String, u32)> {
    match &*attempt.target.service {
        service @ ("Scoped" | "Limited") => vec![(service.to_owned(), CONCURRENCY)],
        "Nested" => {
            let token = attempt.idempotency_key.as_ref().and_then(|key| key.parse().ok());
            let [team, user] = limit_key(token.expect("the key is the token"));
            let subjects = ["Nested".to_owned(), team.clone(), format!("{team}/{user}")];
            subjects.into_iter().zip(NESTED_CONCURRENCY).collect()
        }
        _ => Vec::new(),
    }
}

/// In a server, an attempt runs on another thread than its leader, so its effects can arrive after it was aborted.
fn delayed(effects: mpsc::Sender<Effects>, lag: Duration) -> mpsc::Sender<Effects> {
    let (sender, mut reported) = mpsc::channel(4);
    tokio::spawn(async move {
        while let Some(batch) = reported.recv().await {
            sleep(lag).await;
            drop(effects.send(batch).await);
        }
    });
    sender
}
