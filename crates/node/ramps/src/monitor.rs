//! Gathers the evidence of one ramp, and decides its next change. Start at [`Monitor::decide`].
//!
//! The evidence has two sources. The counts that nodes keep in memory are cheap to collect, and are enough for a
//! rollback. An *inspection* reads the stored invocations, which can take long. It also contacts the candidate when the
//! stage is *due*, that is, when its time has passed.
//!
//! A ramp advances only directly after an inspection that began when the stage was due.

use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, time_of_day, timeout};
use abide_figures::{Collected, Figures, Query, RampCount, Review};
use abide_invoker::{DiscoverError, DiscoverRequest};
use abide_metadata::Metadata;
use abide_partition_client::{Leaders, PartitionClient};
use abide_schema::{Evidence, Judgement, Ramp, Schema};
use abide_types::{DeploymentId, Timestamp};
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
    /// The client of the metadata plane, which stores the schema.
    pub metadata: Metadata,
    /// The client that reads the counts of nodes and the stored invocations.
    pub client: PartitionClient,
    /// The figures of this node, through which the admin API of any node reads the findings about ramps.
    pub figures: Arc<Figures>,
    /// Checks that a candidate answers.
    pub contact: Contact,
}

/// Limits the load of inspections. After one has read the partitions, the next one waits this many times as long as the
/// reading took. A lower factor applies when the stage is due.
const REST_FACTOR: u32 = 20;
const REST_FACTOR_WHEN_DUE: u32 = 4;
/// How long a candidate may take to answer. Below, the minimum time between two contacts, for which an answer stays
/// valid.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(15);
const CONTACT_INTERVAL: Duration = Duration::from_secs(3);
/// A candidate that does not answer for this long is rolled back.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// A node that learns of a ramp later than this may have missed a change of leaders.
const NOTICE_MAX: Duration = Duration::from_secs(1);
const UNANSWERED: &str = "the candidate cannot be reached";

/// A decision about a ramp, with a description of the evidence for it.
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
    /// When this node first saw the current stage, moved forward by the length of each pause. The stage's stored start
    /// is not used, because an outage of the cluster or a pause would then count as time without failures.
    stage_since: Instant,
    /// The current pause, and when this node last saw it.
    pause: Option<(Pause, Instant)>,
    /// The time of day at which this node last saw a pause. The age of invocations counts from this time at the
    /// earliest.
    paused_until: Timestamp,
    /// The leaders of the partitions when the ramp began. No count is lost while they stay the same. `None` if this
    /// node did not see the ramp begin.
    first_leaders: Option<Leaders>,
    /// The evidence that was judged last. It merges `counted`, which comes from the nodes, with `stored`, which comes
    /// from the last inspection.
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
    /// The earliest start of the next inspection: at index 0 while the stage is not due, and at index 1 when it is.
    next_at: [Option<Instant>; 2],
    has_failed: bool,
    contacted_at: Option<Instant>,
    silent_since: Option<Instant>,
}

struct Inspection {
    was_due: bool,
    with_completed: bool,
    /// Whether the candidate has answered. `None` if it was not contacted.
    has_answered: Option<bool>,
    /// The evidence from the stored invocations, and how long reading it took. `None` if a partition did not answer.
    stored: Option<(Evidence, Duration)>,
}

impl Monitor {
    pub(super) fn new(parts: &Parts, candidate: DeploymentId, ramp: &Ramp, up_since: Timestamp) -> Self {
        let saw_start = up_since < ramp.started_at && age(ramp) < NOTICE_MAX;
        Self {
            candidate,
            ramp: ramp.clone(),
            up_since,
            stage_since: now(),
            pause: None,
            paused_until: Timestamp(0),
            first_leaders: saw_start.then(|| leaders(parts)),
            evidence: Evidence::default(),
            counted: Evidence::default(),
            stored: Evidence::default(),
            obstacle: None,
            inspections: Inspections::default(),
        }
    }

    /// Updates the monitor with the ramp's current stage and pause. A new stage restarts the time of the stage. It also
    /// discards the inspections, as the beginning and the end of a pause do.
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

    /// Aborts the running inspection and forgets the earlier ones, whose results would be outdated when they are next
    /// needed.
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
        // Collect the counts after the inspection has read the rows. An invocation that completes in between is then in
        // at least one of the two sources.
        let figures = abide_figures::collect(&parts.client, &Query::default()).await;
        // Counts only grow, so keep the higher of the old and the new ones. Otherwise the failures that a node has
        // counted would vanish when it stops answering.
        self.counted.complement(&figures.report.counted(self.candidate, &self.ramp));
        self.evidence.clone_from(&self.counted);
        self.evidence.complement(&self.stored);
        let may_lack_counts = self.may_lack_counts(parts);
        let Inspections { silent_since, contacted_at, .. } = self.inspections;
        self.obstacle = self.find_obstacle(&figures, may_lack_counts && !self.retains_all(schema));
        let is_inspected =
            inspection.is_some_and(|inspection| inspection.was_due && (inspection.with_completed || !may_lack_counts));
        let is_silent = silent_since.zip(contacted_at).is_some_and(|(first, last)| first + SILENCE_MAX <= last);
        match self.evidence.judge(&self.ramp) {
            Judgement::Worse(evidence) => Some(Change::RollBack(evidence)),
            _ if is_silent => Some(Change::RollBack(format!("{UNANSWERED}: it has not answered for {SILENCE_MAX:?}"))),
            Judgement::Sound(evidence) if is_inspected && self.obstacle.is_none() => Some(Change::Advance(evidence)),
            Judgement::Sound(_) | Judgement::Doubtful(_) => None,
        }
    }

    /// Returns what keeps the ramp from advancing even if its candidate looks sound. `depends_on_nodes` is true if
    /// leaders may have changed, and the stored invocations cannot replace the counts of the former leaders.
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
            Some("the stage is extended because of a pause")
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

    /// Whether the partitions still store every invocation of the ramp, because the retention of none has passed.
    fn retains_all(&self, schema: &Schema) -> bool {
        // Check the current deployment too, because it decides the retention of the handlers that it has.
        let services =
            schema.services_of(self.candidate).flat_map(|service| [Some(service), schema.service(&service.name).ok()]);
        let mut handlers = services.flatten().flat_map(|service| service.handlers());
        handlers.all(|handler| age(&self.ramp) < handler.retention(false).completion)
    }

    fn begin_inspection(&mut self, parts: &Parts, schema: &Arc<Schema>) {
        let was_due = self.is_due();
        let with_completed = self.may_lack_counts(parts);
        let Inspections { running, next_at, contacted_at, .. } = &mut self.inspections;
        let may_begin = running.is_none() && next_at[usize::from(was_due)].is_none_or(|at| at <= now());
        let Some(candidate) = schema.deployment(self.candidate).filter(|_| may_begin).cloned() else {
            return;
        };
        let asks = was_due && contacted_at.is_none_or(|at| at + CONTACT_INTERVAL <= now());
        let contact = asks.then(|| (parts.contact)((&candidate).into()));
        let client = parts.client.clone();
        let schema = schema.clone();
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
            let stored = stored.ok().map(|stored| (stored, now().saturating_duration_since(began)));
            Inspection { was_due, with_completed, has_answered, stored }
        };
        *running = Some(AbortOnDropHandle::new(tokio::spawn(inspect)));
    }

    /// Waits up to [`INTERVAL`] for the running inspection, and stores its results. Returns `None` if there is none, if
    /// it is still running, or if it has failed.
    async fn end_inspection(&mut self) -> Option<Inspection> {
        let all = &mut self.inspections;
        let ended = timeout(INTERVAL, all.running.as_mut()?).await.ok()?;
        all.running = None;
        all.has_failed = true;
        let mut inspection = ended.ok()?;
        if let Some(has_answered) = inspection.has_answered {
            all.contacted_at = Some(now());
            all.silent_since = all.silent_since.or(all.contacted_at).filter(|_| !has_answered);
        }
        let (stored, took) = inspection.stored.take()?;
        self.stored = stored;
        all.has_failed = false;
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
