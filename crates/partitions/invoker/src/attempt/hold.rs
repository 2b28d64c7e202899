//! Waits for the running steps of an orphan, in place of a new attempt. Start at [`Hold::run`].
//!
//! To its leader, a *hold* is an attempt like any other, so it counts toward limits and keeps the order of a key. But it
//! sends the handler nothing. It reads the tails of the invocation's orphans, and reports what the journal lacks.

use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, sleep};
use abide_orphans::{Assignment, Origin, Verb, Wanted};
use abide_probe::flaw::{self, Flaw};
use abide_probe::{self as probe, Probe};
use abide_service_protocol::legacy::ABORT_MESSAGE;
use abide_service_protocol::{ErrorCode, Frame, FrameDecoder, RawEntry};
use abide_types::InvocationId;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::api::{Attempt, Effect, PinnedDeployment, ToAttempt};
use crate::attempt::handover::Reporter;
use crate::attempt::interruptions::Interruptions;
use crate::attempt::overlap::{Overlap, Verdict};
use crate::attempt::plan::{Plan, plan};
use crate::attempt::session::Session;
use crate::attempt::shared::Shared;
use crate::failure::AttemptError;
use crate::orphans::directory::{Orphan, Orphans};

/// The pause before a runner is looked for at other nodes, after its tunnel was lost.
const FIND_AGAIN_AFTER: Duration = Duration::from_millis(50);

/// Reads the tails of one invocation.
pub(crate) struct Hold<'a> {
    shared: &'a Shared,
    directory: &'a Arc<Orphans>,
    reporter: Reporter,
    assignment: Assignment,
    plan: Plan,
    session: Session,
    overlap: Overlap,
    interruptions: Arc<Interruptions>,
    /// A handler that has received fewer notifications has missed one of the interruptions.
    notifications_min: u32,
    /// Set if the hold continues an attempt whose tunnel has broken: that attempt, and its failure.
    broken: Option<(Origin, AttemptError)>,
    /// The orphans that were found so far.
    known: Vec<Orphan>,
    /// When a tail last had something new.
    active_at: Instant,
}

/// How the reading of one tail has ended.
#[expect(clippy::large_enum_variant, reason = "the effect is passed on at once")]
enum Read {
    /// The hold ends with this effect, and with this order for its orphans.
    Last(Effect, Verb),
    /// The tail has nothing more for this journal, or its forwarder has never answered.
    Exhausted,
    /// Its forwarder has stopped answering.
    Lost,
}

/// The orphans that a leader with this `assignment` can continue.
pub(crate) async fn find(directory: &Arc<Orphans>, invocation: InvocationId, assignment: Assignment) -> Vec<Orphan> {
    let mut found = Arc::clone(directory).find(Wanted::Invocation(invocation), assignment.epoch).await;
    found.retain(|orphan| assignment.continues(&orphan.origin.assignment));
    found
}

/// Holds the invocation of `attempt` for orphans, of which the newest comes first.
pub(crate) async fn run(
    shared: &Shared,
    attempt: Attempt,
    orphans: Vec<Orphan>,
    reporter: Reporter,
    (messages, aborted): (mpsc::Receiver<ToAttempt>, &CancellationToken),
) {
    match Hold::instead_of(shared, attempt, &orphans[0].origin, reporter.clone()) {
        Some(hold) => hold.run(orphans, messages, aborted).await,
        // An ordinary attempt reports why the deployment cannot be used.
        None => reporter.send(vec![Effect::Released]).await,
    }
}

impl<'a> Hold<'a> {
    fn instead_of(shared: &'a Shared, mut attempt: Attempt, origin: &Origin, reporter: Reporter) -> Option<Self> {
        // The orphan's first entry may have pinned the invocation, but was not committed.
        let of_orphan = PinnedDeployment::of(origin);
        let unpinned = attempt.pinned.is_none().then_some(of_orphan);
        attempt.pinned = attempt.pinned.or(unpinned);
        let schema = shared.schema.borrow().clone();
        let mut plan = Plan { unpinned, ..plan(&schema, &attempt).ok()?.0 };
        if let Some(pin) = plan.unpinned.as_mut().filter(|_| flaw::is_planted(Flaw::TailWithoutVersion)) {
            pin.code_version = schema.code_version_at(pin.deployment, &attempt.target.service);
        }
        let session = Session::new(shared, &plan, &attempt);
        let interruptions = Arc::new(Interruptions::new(!plan.request_response, session.first_current_sleep()));
        let notifications = (1..).zip(attempt.journal.iter().filter(|entry| entry.is_notification()));
        let interrupting = notifications.filter(|(_, entry)| interruptions.includes(entry));
        Some(Self {
            shared,
            directory: shared.orphans.get()?,
            reporter,
            assignment: attempt.assignment.filter(|_| plan.can_replay)?,
            notifications_min: interrupting.last().map_or(0, |(number, _)| number),
            interruptions,
            session,
            overlap: Overlap::with_journal(attempt.journal, attempt.large_values),
            plan,
            broken: None,
            known: Vec::new(),
            active_at: now(),
        })
    }

    /// Continues the attempt `origin`, whose tunnel has broken with `error`. It fails unless its runner has another one.
    pub(super) fn after_break(
        shared: &'a Shared,
        (origin, error): (Origin, AttemptError),
        plan: Plan,
        session: Session,
        reporter: Reporter,
    ) -> Self {
        Self {
            shared,
            directory: shared.orphans.get().expect("only then does an attempt have an origin"),
            reporter,
            assignment: origin.assignment,
            notifications_min: 0,
            interruptions: Arc::new(Interruptions::new(!plan.request_response, session.first_current_sleep())),
            overlap: Overlap::with_own(session.commands()),
            session,
            plan,
            broken: Some((origin, error)),
            known: Vec::new(),
            active_at: now(),
        }
    }

    /// Runs until the orphans have ended or are lost, or until the leader has something more urgent for the handler.
    pub(super) async fn run(
        mut self,
        orphans: Vec<Orphan>,
        mut messages: mpsc::Receiver<ToAttempt>,
        aborted: &CancellationToken,
    ) {
        self.known.clone_from(&orphans);
        let interruptions = Arc::clone(&self.interruptions);
        let (last, verb) = tokio::select! {
            biased;
            () = aborted.cancelled() => (Effect::Released, Some(Verb::Abort)),
            verb = until_interrupted(&mut messages, &interruptions) => (Effect::Released, verb),
            (last, verb) = self.read_all(orphans) => (last, Some(verb)),
        };
        self.reporter.send(vec![last]).await;
        let Some(verb) = verb else { return };
        if self.is_at_runners() {
            // The runner can have named the attempt meanwhile, or moved to another node.
            let mut found = self.find_at_runners().await;
            found.retain(|orphan| {
                self.known.iter().any(|known| known.origin == orphan.origin) && !self.known.contains(orphan)
            });
            self.known.extend(found);
        }
        self.directory.dismiss(self.known, verb);
    }

    async fn read_all(&mut self, mut orphans: Vec<Orphan>) -> (Effect, Verb) {
        let mut looks_again = true;
        loop {
            orphans.retain(|orphan| self.fits(&orphan.origin));
            for orphan in orphans {
                match self.read(&orphan).await {
                    Read::Last(effect, verb) => return (effect, verb),
                    Read::Exhausted => {}
                    Read::Lost if orphan.runner.is_some() => {
                        sleep(FIND_AGAIN_AFTER).await;
                        looks_again = true;
                    }
                    Read::Lost => probe::reached(Probe::ForwarderLost),
                }
            }
            if !std::mem::take(&mut looks_again) || !self.is_at_runners() {
                let failed = self.broken.take().map(|(_, error)| self.shared.failed(error, Some(self.plan.deployment)));
                return (failed.unwrap_or(Effect::Released), Verb::Release);
            }
            orphans = self.find_at_runners().await;
            self.known.retain(|known| !orphans.contains(known));
            self.known.extend(orphans.iter().cloned());
        }
    }

    fn timed_out(&self) -> Effect {
        let error = AttemptError::coded(ErrorCode::Rt0001, format!("{ABORT_MESSAGE} {:?}", self.plan.abort_timeout));
        self.shared.failed(error, Some(self.plan.deployment))
    }

    fn is_at_runners(&self) -> bool {
        self.shared.schema.borrow().runners().contains_key(&self.plan.deployment)
    }

    async fn find_at_runners(&self) -> Vec<Orphan> {
        let mut found = find(self.directory, self.reporter.invocation, self.assignment).await;
        found.retain(|orphan| orphan.runner.is_some());
        found
    }

    fn fits(&self, origin: &Origin) -> bool {
        origin.deployment == self.plan.deployment
            && origin.protocol == self.plan.version.number()
            && origin.code_version == self.plan.code_version
            && self.broken.as_ref().is_none_or(|(own, _)| own == origin)
    }

    async fn read(&mut self, orphan: &Orphan) -> Read {
        let payload_bytes_max = self.shared.options.payload_bytes_max();
        let new_decoder = || FrameDecoder::new(payload_bytes_max);
        let mut decoder = new_decoder();
        let mut offset = None;
        loop {
            let verb = if offset.is_some() { Verb::Wait } else { Verb::Read };
            let Some(chunk) = self.directory.order(orphan, verb, offset.unwrap_or(0)).await else {
                return if offset.is_some() { Read::Lost } else { Read::Exhausted };
            };
            let mut effects = Vec::new();
            if offset != Some(chunk.offset) {
                if !self.overlap.begin(chunk.commands) {
                    return Read::Exhausted;
                }
                decoder = new_decoder();
                effects.push(Effect::Held);
            }
            offset = Some(chunk.offset.saturating_add(chunk.data.len() as u64));
            decoder.push(chunk.data);
            let ended = self.take_frames(orphan, &mut decoder, &mut effects);
            self.interruptions.ignore_sleeps_before(self.session.first_current_sleep());
            self.reporter.send(effects).await;
            // The forwarder has the same timeouts, but a runner is not trusted to keep them.
            let is_overdue = now() > self.active_at + self.plan.inactivity_timeout + self.plan.abort_timeout;
            match ended {
                Some(ended) => return ended,
                None if is_overdue => return Read::Last(self.timed_out(), Verb::Abort),
                None if chunk.has_more => {}
                None if !chunk.is_running || self.overlap.is_behind() => return Read::Exhausted,
                None if chunk.notifications < self.notifications_min => {
                    return Read::Last(Effect::Released, Verb::Abort);
                }
                None => {}
            }
        }
    }

    /// Adds the effects of the complete frames that the journal lacks. Returns `None` if the tail continues.
    fn take_frames(&mut self, orphan: &Orphan, decoder: &mut FrameDecoder, effects: &mut Vec<Effect>) -> Option<Read> {
        loop {
            let Ok(frame) = decoder.next_frame().transpose()? else {
                return Some(Read::Exhausted);
            };
            let mut entry = RawEntry { ty: frame.ty, payload: frame.payload };
            // A node has encrypted the secret headers of calls. What a runner sends stays as its handler has written it.
            if orphan.runner.is_none() && self.shared.options.secret_headers.decrypt([&mut entry]).is_err() {
                return Some(Read::Exhausted);
            }
            match self.overlap.judge(&entry) {
                Verdict::Take => probe::reached(Probe::ForwardedFrameTaken),
                Verdict::Skip => continue,
                Verdict::Suspended => return Some(Read::Last(Effect::Released, Verb::Release)),
                Verdict::Reject => return Some(Read::Exhausted),
            }
            self.active_at = now();
            let frame = Frame { ty: entry.ty, requested_ack: false, payload: entry.payload };
            if let Err(error) = self.session.on_frame(frame, effects) {
                effects.push(self.shared.failed(error, Some(self.plan.deployment)));
            }
            if let Some(last) = effects.pop_if(|effect| effect.is_terminal()) {
                return Some(Read::Last(last, Verb::Release));
            }
        }
    }
}

/// Waits for a message of the leader that ends the hold. Returns the order for the orphans, or `None` if the next leader
/// needs them.
async fn until_interrupted(messages: &mut mpsc::Receiver<ToAttempt>, interruptions: &Interruptions) -> Option<Verb> {
    while let Some(message) = messages.recv().await {
        match message {
            ToAttempt::StepDown => return None,
            ToAttempt::Notification { entry, .. } if interruptions.includes(&entry) => return Some(Verb::Abort),
            // The next attempt finds the others in the journal.
            _ => {}
        }
    }
    // The invocation is paused.
    Some(Verb::Release)
}
