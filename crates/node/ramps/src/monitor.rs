//! Gathers the evidence of one ramp, and decides its next change. Start at [`Monitor::decide`].
//!
//! The counts of the nodes are cheap, and suffice to roll back. An *inspection* reads the stored invocations, which can
//! take long, and contacts the candidate. A ramp advances only directly after an inspection that began after the end of
//! the stage.

use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, time_of_day, timeout};
use abide_figures::{Collected, Figures, Query, RampCount, Review};
use abide_invoker::{DiscoverError, DiscoverRequest};
use abide_metadata::Metadata;
use abide_partition_client::{Leaders, PartitionClient};
use abide_schema::{Evidence, Judgement, Ramp, Schema};
use abide_types::{DeploymentId, Feature, Timestamp};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio_util::task::AbortOnDropHandle;

use crate::pause::Pause;
use crate::stored::{Request, stored_evidence};

/// How often a ramp is judged.
pub(super) const INTERVAL: Duration = Duration::from_millis(500);

/// Checks that an endpoint answers.
pub type Contact = Box<dyn Fn(DiscoverRequest) -> BoxFuture<'static, Result<(), DiscoverError>> + Send + Sync>;

/// The parts of a node that ramps need.
pub struct Parts {
    /// Stores the schema.
    pub metadata: Metadata,
    /// Reads counts and invocations.
    pub client: PartitionClient,
    /// Reports the findings to the admin API of any node.
    pub figures: Arc<Figures>,
    /// Reaches candidates.
    pub contact: Contact,
}

/// Between inspections, the partitions rest this many times as long as the last one has read them.
const REST_FACTOR: u32 = 20;
const REST_FACTOR_WHEN_DUE: u32 = 4;
/// The time that a candidate has to answer, and for which its answer is valid.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(15);
const CONTACT_INTERVAL: Duration = Duration::from_secs(3);
/// A candidate that does not answer for this long is rolled back.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// A node that learns of a ramp later than this may have missed a change of leaders.
const NOTICE_MAX: Duration = Duration::from_secs(1);
const UNANSWERED: &str = "the candidate cannot be reached";

/// A decision with its evidence.
#[derive(Debug)]
pub(super) enum Change {
    Advance(String),
    RollBack(String),
}

/// What this node knows about a ramp.
pub(super) struct Monitor {
    candidate: DeploymentId,
    ramp: Ramp,
    /// When this node started.
    up_since: Timestamp,
    /// When it first saw the stage. The stored time would count an outage of the cluster as time without failures. A
    /// pause moves it forward for the same reason.
    stage_since: Instant,
    /// The current pause, and when this node last saw it.
    pause: Option<(Pause, Instant)>,
    /// The time of day at which this node last saw a pause. Invocations do not age before it.
    paused_until: Timestamp,
    /// The leaders when the ramp began, if this node saw that and all count by handler. While they remain, no count is
    /// lost.
    first_leaders: Option<Leaders>,
    /// The last judged evidence, and its parts from the nodes and from the last inspection.
    evidence: Evidence,
    counted: Evidence,
    stored: Evidence,
    obstacle: Option<&'static str>,
    inspections: Inspections,
}

/// The inspections of the current stage.
#[derive(Default)]
struct Inspections {
    running: Option<AbortOnDropHandle<Inspection>>,
    /// The earliest start of the next one, before and after the end of the stage.
    next_at: [Option<Instant>; 2],
    has_failed: bool,
    contacted_at: Option<Instant>,
    silent_since: Option<Instant>,
}

struct Inspection {
    was_due: bool,
    with_completed: bool,
    /// Whether the candidate has answered, if it was asked.
    has_answered: Option<bool>,
    /// The evidence and the time for reading it. `None` if a partition did not answer.
    stored: Option<(Evidence, Duration)>,
}

impl Monitor {
    pub(super) fn new(parts: &Parts, candidate: DeploymentId, ramp: &Ramp, up_since: Timestamp) -> Self {
        let all_count = parts.metadata.view().has(Feature::RampEvidence);
        let saw_start = up_since < ramp.started_at && age(ramp) < NOTICE_MAX;
        Self {
            candidate,
            ramp: ramp.clone(),
            up_since,
            stage_since: now(),
            pause: None,
            paused_until: Timestamp(0),
            first_leaders: (all_count && saw_start).then(|| leaders(parts)),
            evidence: Evidence::default(),
            counted: Evidence::default(),
            stored: Evidence::default(),
            obstacle: None,
            inspections: Inspections::default(),
        }
    }

    /// Follows the ramp into its current stage, and into or out of a pause.
    pub(super) fn enter(&mut self, ramp: &Ramp, pause: Option<Pause>) {
        if let Some((_, seen_at)) = self.pause {
            self.stage_since += now().saturating_duration_since(seen_at);
        }
        if self.pause.is_some() || pause.is_some() {
            self.paused_until = Timestamp::from_system(time_of_day());
        }
        if self.pause.is_some() != pause.is_some() {
            self.rest();
        }
        self.pause = pause.map(|pause| (pause, now()));
        if self.ramp.step != ramp.step {
            self.stage_since = now();
            self.rest();
        }
        self.ramp.clone_from(ramp);
    }

    /// Forgets the inspections, which will be outdated when they are next needed.
    pub(super) fn rest(&mut self) {
        (self.inspections, self.stored) = Default::default();
    }

    pub(super) async fn decide(&mut self, parts: &Parts, schema: &Arc<Schema>) -> Option<Change> {
        if let Some((pause @ Pause::Cluster, _)) = self.pause {
            self.obstacle = Some(pause.reason());
            return None;
        }
        self.begin_inspection(parts, schema);
        let inspection = self.end_inspection().await;
        // After the rows, so that an invocation that completes in between is in at least one account.
        let figures = abide_figures::collect(&parts.client, &Query::default()).await;
        // Counts only grow, so the earlier ones are kept. Otherwise a node that stops answering would take its failures
        // with it.
        self.counted.complement(&figures.report.counted(self.candidate, &self.ramp));
        self.evidence.clone_from(&self.counted);
        self.evidence.complement(&self.stored);
        let may_lack_counts = self.may_lack_counts(parts);
        let Inspections { silent_since, contacted_at, .. } = self.inspections;
        self.obstacle = self.find_obstacle(&figures, may_lack_counts && !self.retains_all(schema));
        let is_inspected = inspection.is_some_and(|it| it.was_due && (it.with_completed || !may_lack_counts));
        let is_silent = silent_since.zip(contacted_at).is_some_and(|(first, last)| first + SILENCE_MAX <= last);
        match self.evidence.judge(&self.ramp) {
            Judgement::Worse(evidence) => Some(Change::RollBack(evidence)),
            _ if is_silent => Some(Change::RollBack(format!("{UNANSWERED}: it has not answered for {SILENCE_MAX:?}"))),
            Judgement::Sound(evidence) if is_inspected && self.obstacle.is_none() => Some(Change::Advance(evidence)),
            Judgement::Sound(_) | Judgement::Doubtful(_) => None,
        }
    }

    /// What keeps the ramp from advancing even if its candidate looks sound. `depends_on_nodes` tells that leaders have
    /// changed, and that the stored invocations cannot replace the counts of the former ones.
    fn find_obstacle(&self, figures: &Collected, depends_on_nodes: bool) -> Option<&'static str> {
        let is_prolonged = self.ramp.next_at().is_some() && !self.is_due();
        if let Some((pause, _)) = self.pause {
            Some(pause.reason())
        } else if self.inspections.silent_since.is_some() {
            Some(UNANSWERED)
        } else if self.inspections.has_failed || !figures.has_all_leaders {
            Some("the counts of a partition are missing")
        } else if depends_on_nodes && !figures.has_all_nodes {
            Some("a node does not report its counts, and completed invocations are not retained")
        } else if depends_on_nodes && self.evidence.succeeded_in(self.ramp.step) == 0 {
            Some("a restart may have lost counts, and no invocation of this stage is known to have succeeded")
        } else if is_prolonged && self.ramp.step_at < self.paused_until {
            Some("the stage makes up for the time of a pause")
        } else if is_prolonged && self.ramp.step_at < self.up_since {
            Some("the stage is repeated after a restart")
        } else {
            None
        }
    }

    pub(super) fn review(&self) -> Review {
        Review {
            candidate: self.candidate.to_string(),
            started_at: self.ramp.started_at.0,
            stored: RampCount::all(self.candidate, self.ramp.started_at, &self.evidence),
            obstacle: self.obstacle.map(str::to_owned),
            is_paused: self.pause.is_some(),
        }
    }

    fn is_due(&self) -> bool {
        self.ramp.next_at().is_some()
            && self.pause.is_none()
            && self.ramp.plan.every <= now().saturating_duration_since(self.stage_since)
    }

    fn may_lack_counts(&self, parts: &Parts) -> bool {
        self.first_leaders != Some(leaders(parts))
    }

    /// Whether the partitions still have every invocation of the ramp.
    fn retains_all(&self, schema: &Schema) -> bool {
        // The current deployment decides the retention of the handlers that it has.
        let services = schema.services_of(self.candidate).flat_map(|it| [Some(it), schema.service(&it.name).ok()]);
        let mut handlers = services.flatten().flat_map(|it| it.handlers());
        handlers.all(|it| age(&self.ramp) < it.retention(false).completion)
    }

    fn begin_inspection(&mut self, parts: &Parts, schema: &Arc<Schema>) {
        let (was_due, with_completed) = (self.is_due(), self.may_lack_counts(parts));
        let Inspections { running, next_at, contacted_at, .. } = &mut self.inspections;
        let may_begin = running.is_none() && next_at[usize::from(was_due)].is_none_or(|at| at <= now());
        let Some(candidate) = schema.deployment(self.candidate).filter(|_| may_begin).cloned() else {
            return;
        };
        let asks = was_due && contacted_at.is_none_or(|at| at + CONTACT_INTERVAL <= now());
        let contact = asks.then(|| (parts.contact)((&candidate).into()));
        let (client, schema) = (parts.client.clone(), schema.clone());
        let request = Request { known: self.evidence.clone(), with_completed, paused_until: self.paused_until };
        let inspect = async move {
            let mut has_answered = None;
            if let Some(contact) = contact {
                let answer = timeout(CONTACT_TIMEOUT, contact).await;
                if let Ok(Err(error)) = &answer {
                    tracing::warn!(deployment = %candidate.id, %error, "cannot reach the candidate of a ramp");
                }
                has_answered = Some(matches!(answer, Ok(Ok(()))));
            }
            let began = now();
            let stored = stored_evidence(&client, &schema, &candidate, &request).boxed().await;
            let stored = stored.ok().map(|it| (it, now().saturating_duration_since(began)));
            Inspection { was_due, with_completed, has_answered, stored }
        };
        *running = Some(AbortOnDropHandle::new(tokio::spawn(inspect)));
    }

    /// Takes the results of the running inspection, if it ends soon.
    async fn end_inspection(&mut self) -> Option<Inspection> {
        let all = &mut self.inspections;
        let ended = timeout(INTERVAL, all.running.as_mut()?).await.ok()?;
        (all.running, all.has_failed) = (None, true);
        let mut inspection = ended.ok()?;
        if let Some(has_answered) = inspection.has_answered {
            all.contacted_at = Some(now());
            all.silent_since = all.silent_since.or(all.contacted_at).filter(|_| !has_answered);
        }
        let (stored, took) = inspection.stored.take()?;
        (self.stored, all.has_failed) = (stored, false);
        let factor = if inspection.was_due { REST_FACTOR_WHEN_DUE } else { REST_FACTOR };
        all.next_at[usize::from(inspection.was_due)] = Some(now() + took * factor);
        Some(inspection)
    }
}

fn age(ramp: &Ramp) -> Duration {
    Timestamp::from_system(time_of_day()).since(ramp.started_at)
}

fn leaders(parts: &Parts) -> Leaders {
    Leaders::clone(&parts.client.leaders().borrow())
}
