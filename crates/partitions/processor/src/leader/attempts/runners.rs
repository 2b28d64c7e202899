//! Gets the slots of runners for the lanes that wait for them. Start at [`Runners::supply`].
//!
//! The deployment of an invocation is known only when its turn comes. If that deployment has runners, the invocation
//! moves to a lane with their [subject](subject_of), and its attempt starts only with a slot. Waiting thus uses no
//! attempt, and an invocation is bound to no runner until one has room for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Duration;

use abide_clock::{Sleep, sleep};
use abide_dial_in::{Route, Router, Slot};
use abide_log::BoxFuture;
use abide_scheduler::{Claim, RUNNERS, Scheduler};
use abide_schema::Schema;
use abide_types::DeploymentId;
use futures::FutureExt as _;
use tokio::sync::watch;

/// How long a leader keeps a slot whose lane has met another obstacle. That is usually a start that the keeper has to
/// grant again, and without this wait, such a lane would never have both at once.
const KEPT_FOR: Duration = Duration::from_millis(250);

/// The subject of an invocation that goes to `deployment`. `None` if that has no runners.
///
/// `service` is set unless the invocation is pinned. The subject then also names the traffic of the service, so it
/// becomes outdated when a release can send the invocation elsewhere.
pub(super) fn subject_of(schema: &Schema, deployment: DeploymentId, service: Option<&str>) -> Option<String> {
    schema.runners().get(&deployment)?;
    let Some(service) = service else {
        return Some(format!("{RUNNERS}{deployment}"));
    };
    let current = schema.service(service).map_or(deployment, |it| it.deployment);
    let ramp = schema.candidate_of(service).map(|(id, ramp)| format!(" {id} {}", ramp.plan.steps[ramp.step]));
    Some(format!("{RUNNERS}{deployment} {service} {current}{}", ramp.unwrap_or_default()))
}

pub(super) fn deployment_in(subject: &str) -> Option<DeploymentId> {
    subject.strip_prefix(RUNNERS)?.split(' ').next()?.parse().ok()
}

/// The name of the runners of a subject. `None` if the subject is outdated.
fn resolve<'a>(schema: &'a Schema, subject: &str) -> Option<&'a str> {
    let deployment = deployment_in(subject)?;
    (subject_of(schema, deployment, subject.split(' ').nth(1))? == subject).then(|| &*schema.runners()[&deployment])
}

/// The slots that one leader waits for, or has received.
#[derive(Default)]
pub(crate) struct Runners {
    subjects: BTreeMap<String, State>,
}

enum State {
    /// The future resolves to `None` if the subject has to be resolved again. The duration is the head start of the lane
    /// for which the slot was claimed.
    Claimed(BoxFuture<'static, Option<Slot>>, Duration),
    Granted(Slot, std::pin::Pin<Box<Sleep>>),
    /// The slot was not used in time, so its gate has to close.
    Returned,
}

impl Runners {
    /// Claims a slot for each subject that lanes wait for, and releases a lane for each slot that has arrived.
    pub(super) fn supply(
        &mut self,
        scheduler: &mut Scheduler,
        router: Option<&Router>,
        schema: &watch::Receiver<Arc<Schema>>,
    ) {
        self.subjects.retain(|subject, state| match state {
            // A lane with another priority needs another place in the queues of the holders.
            State::Claimed(_, head_start) => {
                scheduler.runners_claim(subject, abide_clock::now()).is_some_and(|it| it.head_start == *head_start)
            }
            State::Granted(..) => true,
            State::Returned => {
                scheduler.close_runners(subject);
                false
            }
        });
        let Some(router) = router else { return };
        for subject in Vec::from_iter(scheduler.wanted_runners().map(str::to_owned)) {
            if !self.subjects.contains_key(&subject) {
                let mut schema = schema.clone();
                let name = resolve(&schema.borrow_and_update(), &subject).map(str::to_owned);
                // The invocations of an outdated subject need no slot to move to their new lanes.
                let Some(name) = name else {
                    scheduler.open_runners(&subject);
                    continue;
                };
                let route = router.route(&name);
                let claimed = || {
                    let Claim { head_start, waited, .. } =
                        scheduler.runners_claim(&subject, abide_clock::now()).unwrap_or_default();
                    let claiming = claim(Arc::clone(&route), waited, schema, subject.clone(), name);
                    State::Claimed(Box::pin(claiming), head_start)
                };
                let state = route.try_reserve().map_or_else(claimed, granted);
                self.subjects.insert(subject.clone(), state);
            }
            if matches!(self.subjects[&subject], State::Granted(..)) {
                scheduler.open_runners(&subject);
            }
        }
    }

    /// Takes the slot for an attempt that starts now.
    pub(super) fn take(&mut self, subject: &str) -> Option<Slot> {
        match self.subjects.remove(subject)? {
            State::Granted(slot, _) => Some(slot),
            State::Claimed(..) | State::Returned => None,
        }
    }

    /// Ready when [`Self::supply`] has something to do.
    pub(crate) fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<()> {
        let mut polled = Poll::Pending;
        for state in self.subjects.values_mut() {
            let next = match state {
                State::Claimed(claim, _) => claim.poll_unpin(cx).map(|slot| slot.map_or(State::Returned, granted)),
                State::Granted(_, kept) => kept.poll_unpin(cx).map(|()| State::Returned),
                State::Returned => Poll::Pending,
            };
            if let Poll::Ready(next) = next {
                (*state, polled) = (next, Poll::Ready(()));
            }
        }
        polled
    }
}

fn granted(slot: Slot) -> State {
    State::Granted(slot, Box::pin(sleep(KEPT_FOR)))
}

/// Waits for a slot, or until `subject` no longer stands for the runners `name`.
async fn claim(
    route: Arc<Route>,
    waited: Duration,
    mut schema: watch::Receiver<Arc<Schema>>,
    subject: String,
    name: String,
) -> Option<Slot> {
    let is_outdated = |schema: &Arc<Schema>| resolve(schema, &subject) != Some(&name);
    tokio::select! {
        biased;
        slot = route.reserve(waited) => Some(slot),
        true = async { schema.wait_for(is_outdated).await.is_ok() } => None,
    }
}
