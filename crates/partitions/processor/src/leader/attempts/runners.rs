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
use abide_dial_in::{Claimant, Route, Router, Slot};
use abide_log::BoxFuture;
use abide_scheduler::{Claim, RUNNERS, Scheduler};
use abide_schema::Schema;
use abide_types::DeploymentId;
use futures::FutureExt as _;
use tokio::sync::watch;

/// How long a leader keeps a slot whose lane has met another obstacle. That is usually a start that the keeper has to
/// grant again, and without this wait, such a lane would never have both at once.
const KEPT_FOR: Duration = Duration::from_millis(250);

/// A leader claims a slot for each of its first parties. With a single claim, a tenant would wait behind a party of its
/// partition, which in turn waits behind its own claims from all other partitions.
const CLAIMS_MAX: usize = 8;

/// The subject of an invocation that goes to `deployment`. `None` if that has no runners.
///
/// `service` is set unless the invocation is pinned. The subject then also names the traffic of the service, so it
/// becomes outdated when a release can send the invocation elsewhere.
pub(super) fn subject_of(schema: &Schema, deployment: DeploymentId, service: Option<&str>) -> Option<String> {
    schema.runners().get(&deployment)?;
    let Some(service) = service else {
        return Some(format!("{RUNNERS}{deployment}"));
    };
    let current = schema.service(service).map_or(deployment, |current| current.deployment);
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

#[derive(Default)]
struct State {
    /// The claims by party and head start. A future resolves to `None` if the subject has to be resolved again.
    claims: BTreeMap<(u64, Duration), BoxFuture<'static, Option<Slot>>>,
    granted: Option<Granted>,
    /// Whether a slot was not used in time, so that the gate has to close.
    is_returned: bool,
}

struct Granted {
    slot: Slot,
    /// The party for which the slot was claimed.
    party: Option<u64>,
    kept: std::pin::Pin<Box<Sleep>>,
}

impl Runners {
    /// Claims slots for the lanes that wait for them, and releases a lane for each slot that has arrived.
    pub(super) fn supply(
        &mut self,
        scheduler: &mut Scheduler,
        router: Option<&Router>,
        schema: &watch::Receiver<Arc<Schema>>,
    ) {
        self.subjects.retain(|subject, state| {
            if std::mem::take(&mut state.is_returned) {
                scheduler.close_runners(subject);
            }
            state.granted.is_some() || scheduler.wanted_runners().any(|wanted| wanted == subject)
        });
        let Some(router) = router else { return };
        for subject in Vec::from_iter(scheduler.wanted_runners().map(str::to_owned)) {
            let name = resolve(&schema.borrow(), &subject).map(str::to_owned);
            // The invocations of an outdated subject need no slot to move to their new lanes.
            let Some(name) = name else {
                scheduler.open_runners(&subject, None);
                continue;
            };
            let route = router.route(&name);
            let state = self.subjects.entry(subject.clone()).or_default();
            if state.granted.is_none() {
                state.granted = route.try_reserve().map(|slot| Granted::new(slot, None));
            }
            if let Some(granted) = &state.granted {
                scheduler.open_runners(&subject, granted.party);
                continue;
            }
            let mut former = std::mem::take(&mut state.claims);
            for Claim { party, head_start, waited } in
                scheduler.runners_claims(&subject, abide_clock::now()).take(CLAIMS_MAX)
            {
                let claimant = Claimant { party, head_start, waited };
                let new = || claim(Arc::clone(&route), claimant, schema.clone(), subject.clone(), name.clone()).boxed();
                let claim = former.remove(&(party, head_start)).unwrap_or_else(new);
                state.claims.insert((party, head_start), claim);
            }
        }
    }

    /// Takes the slot for an attempt that starts now.
    pub(super) fn take(&mut self, subject: &str) -> Option<Slot> {
        Some(self.subjects.get_mut(subject)?.granted.take()?.slot)
    }

    /// Ready when [`Self::supply`] has something to do.
    pub(crate) fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<()> {
        let ready = self.subjects.values_mut().map(|state| state.poll(cx)).filter(Poll::is_ready);
        if ready.count() > 0 { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl State {
    fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<()> {
        if let Some(granted) = &mut self.granted {
            // The slot was not usable at once. A claim that is not polled would block those of other leaders.
            self.claims.clear();
            task::ready!(granted.kept.poll_unpin(cx));
            self.granted = None;
            self.is_returned = true;
            return Poll::Ready(());
        }
        for (&(party, head_start), claim) in &mut self.claims {
            if let Poll::Ready(slot) = claim.poll_unpin(cx) {
                self.claims.remove(&(party, head_start));
                self.granted = slot.map(|slot| Granted::new(slot, Some(party)));
                return Poll::Ready(());
            }
        }
        Poll::Pending
    }
}

impl Granted {
    fn new(slot: Slot, party: Option<u64>) -> Self {
        Self { slot, party, kept: Box::pin(sleep(KEPT_FOR)) }
    }
}

/// Waits for a slot, or until `subject` no longer stands for the runners `name`.
async fn claim(
    route: Arc<Route>,
    claimant: Claimant,
    mut schema: watch::Receiver<Arc<Schema>>,
    subject: String,
    name: String,
) -> Option<Slot> {
    let is_outdated = |schema: &Arc<Schema>| resolve(schema, &subject) != Some(&name);
    tokio::select! {
        biased;
        slot = route.reserve(claimant) => Some(slot),
        true = async { schema.wait_for(is_outdated).await.is_ok() } => None,
    }
}
