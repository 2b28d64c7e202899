//! The JSON of schedules.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use abide_admin_types::Time;
use abide_admin_types::schedules::{Run, RunStatus, ScheduleBackfill, ScheduleState, Skip};
use abide_calendar::Calendar;
use abide_encryption::shown;
use abide_input::cron::{self, Expression};
use abide_input::time::{Direction, zone};
use abide_partition_client::millis;
use abide_partition_client::schedules::{
    Backfill, Overlap, Pair, Schedule, ScheduleDefinition, ScheduleRun, ScheduleTimes, SkipReason,
};
use abide_types::{InvocationId, Timestamp};
use bytes::Bytes;
use jiff::tz::TimeZone;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::bodies::time_of;
use super::values::{Moment, Span};

const CATCH_UP_DEFAULT: Duration = Duration::from_hours(1);

/// What a schedule runs, and when.
#[derive(Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = ScheduleRequest)]
pub(super) struct DefinitionBody {
    service: String,
    handler: String,
    /// The key of the object. For a workflow, the beginning of the keys; its default is the name of the schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The input of the handler, as JSON. The handler receives the same bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = serde_json::Value, required = false)]
    payload: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    headers: BTreeMap<String, String>,
    /// Cron expressions with five or six fields; the first of six is the second.
    #[serde(default, deserialize_with = "one_or_more", skip_serializing_if = "Vec::is_empty")]
    cron: Vec<String>,
    /// The time zone of the expressions, such as `Europe/Berlin`. The default is UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    time_zone: Option<String>,
    /// The time between runs, instead of `cron`. Runs are aligned to the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    interval: Option<Span>,
    /// Moves all runs of an interval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    offset: Option<Span>,
    /// The first possible run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    start: Option<Moment>,
    /// The last possible run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    end: Option<Moment>,
    /// Delays each run by a random duration up to this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    jitter: Option<Span>,
    #[serde(default)]
    #[schema(inline)]
    overlap: OverlapBody,
    /// How late a run may start after an outage. At least `10s`.
    #[serde(default)]
    #[schema(value_type = String, default = "1h")]
    catch_up_window: Option<Span>,
    /// Whether the latest missed time runs however late it is. The default is true, unless `catch_up_window` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    catch_up_latest: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>, minimum = 1)]
    max_runs: Option<NonZeroU64>,
    /// Replace only this version. 0: only create.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(write_only)]
    pub(super) expected_version: Option<u64>,
    /// Check the schedule and return it without saving it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(write_only, default = false)]
    pub(super) dry_run: bool,
    /// The state that a response has shown. Other routes change it.
    #[serde(default, skip_serializing)]
    #[schema(ignore)]
    pub(super) paused: Option<bool>,
    /// Read only so that a flag of this name is an error, unlike the range that a response has shown.
    #[serde(default, skip_serializing, rename = "backfill")]
    #[schema(ignore)]
    _backfill: Option<ScheduleBackfill>,
}

/// What happens to a run that is due while the previous one has not ended.
#[derive(Clone, Copy, Default, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(default = "skip")]
enum OverlapBody {
    #[default]
    Skip,
    QueueOne,
    CancelPrevious,
    Allow,
}

/// Reads a list of texts, or one text.
fn one_or_more<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a cron expression or a list of them")]
    enum Texts {
        One(String),
        More(Vec<String>),
    }
    Ok(match Texts::deserialize(deserializer)? {
        Texts::One(text) => vec![text],
        Texts::More(texts) => texts,
    })
}

/// The time zone of a schedule. The check of its calendar reports an unknown one.
fn zone_of(times: &ScheduleTimes) -> TimeZone {
    zone(&times.time_zone).unwrap_or(TimeZone::UTC)
}

/// Each run searches the next time of each expression, on the thread of its partition.
const EXPRESSIONS_MAX: usize = 100;
const EXPRESSION_BYTES_MAX: usize = 1024;

impl DefinitionBody {
    /// The times in the stored form. Expressions in `former` remain valid.
    fn times(&self, former: &[String]) -> Result<ScheduleTimes, String> {
        let span = |span: Option<Span>| span.map_or(0, |Span(millis)| millis);
        let mut times = ScheduleTimes {
            time_zone: self.time_zone.as_deref().unwrap_or_default().trim().to_owned(),
            interval_ms: span(self.interval),
            offset_ms: span(self.offset),
            jitter_ms: span(self.jitter),
            ..ScheduleTimes::default()
        };
        if self.cron.len() > EXPRESSIONS_MAX || self.cron.iter().any(|text| text.len() > EXPRESSION_BYTES_MAX) {
            return Err(format!("`cron` can have {EXPRESSIONS_MAX} expressions of {EXPRESSION_BYTES_MAX} bytes each"));
        }
        for text in &self.cron {
            let invalid = |reason: &str| format!("invalid cron expression '{text}': {reason}");
            match cron::parse(text) {
                Ok(Expression::Times { fields, zone }) => {
                    times.cron.push(fields);
                    let Some(zone) = zone else { continue };
                    if !times.time_zone.is_empty() && !times.time_zone.eq_ignore_ascii_case(&zone) {
                        return Err(invalid("a schedule has one time zone"));
                    }
                    times.time_zone = zone;
                }
                Ok(Expression::Every(_)) if times.interval_ms > 0 => {
                    return Err(invalid("a schedule has one interval"));
                }
                Ok(Expression::Every(interval)) => times.interval_ms = millis(interval),
                Err(_) if former.contains(text) => times.cron.push(text.clone()),
                Err(reason) => return Err(invalid(&reason)),
            }
        }
        let zone = zone_of(&times);
        for (moment, stored) in [(&self.start, &mut times.start), (&self.end, &mut times.end)] {
            if let Some(moment) = moment {
                *stored = moment.in_zone(zone.clone(), Direction::Future)?.0;
            }
        }
        Ok(times)
    }

    /// The definition that replaces `existing`. `has_late_runs` is whether all nodes support `catch_up_latest`. The
    /// error is the reason why the definition is invalid.
    pub(super) fn definition(
        self,
        existing: Option<&Schedule>,
        has_late_runs: bool,
    ) -> Result<ScheduleDefinition, String> {
        let catch_up_latest = self.catch_up_latest.unwrap_or(has_late_runs && self.catch_up_window.is_none());
        if catch_up_latest && !has_late_runs {
            return Err("`catch_up_latest` needs a finalized upgrade: run `abidectl upgrade finalize`".to_owned());
        }
        let former = existing.and_then(|schedule| schedule.definition.as_ref()?.times.as_ref());
        let times = self.times(former.map_or(&[], |times| &times.cron))?;
        let headers = self.headers.into_iter();
        let mut headers: BTreeMap<_, _> = headers.map(|(name, value)| (name.to_ascii_lowercase(), value)).collect();
        let payload = self.payload.map_or_else(Bytes::new, |json| json.get().to_owned().into());
        if !payload.is_empty() {
            let content_type = headers.entry("content-type".to_owned());
            content_type.or_insert_with(|| "application/json".to_owned());
        }
        Ok(ScheduleDefinition {
            times: Some(times),
            service: self.service,
            key: self.key,
            handler: self.handler,
            headers: headers.into_iter().map(|(key, value)| Pair { key, value }).collect(),
            payload,
            overlap: match self.overlap {
                OverlapBody::Skip => Overlap::Skip,
                OverlapBody::QueueOne => Overlap::QueueOne,
                OverlapBody::CancelPrevious => Overlap::CancelPrevious,
                OverlapBody::Allow => Overlap::Allow,
            } as i32,
            catch_up_ms: self.catch_up_window.map_or(millis(CATCH_UP_DEFAULT), |Span(window)| window),
            catch_up_latest,
            runs_max: self.max_runs.map_or(0, NonZeroU64::get),
        })
    }
}

impl From<ScheduleDefinition> for DefinitionBody {
    fn from(definition: ScheduleDefinition) -> Self {
        let span = |millis: u64| (millis > 0).then_some(Span(millis));
        let at = |at: u64| (at > 0).then(|| Timestamp(at).into());
        let overlap = match definition.overlap() {
            Overlap::Skip => OverlapBody::Skip,
            Overlap::QueueOne => OverlapBody::QueueOne,
            Overlap::CancelPrevious => OverlapBody::CancelPrevious,
            Overlap::Allow => OverlapBody::Allow,
        };
        let times = definition.times.unwrap_or_default();
        let headers = definition.headers.into_iter();
        Self {
            service: definition.service,
            handler: definition.handler,
            key: definition.key,
            payload: serde_json::from_slice(&definition.payload).unwrap_or_default(),
            headers: headers.map(|header| (header.key, shown(&header.value).into_owned())).collect(),
            cron: times.cron,
            time_zone: Some(times.time_zone).filter(|name| !name.is_empty()),
            interval: span(times.interval_ms),
            offset: span(times.offset_ms),
            start: at(times.start),
            end: at(times.end),
            jitter: span(times.jitter_ms),
            overlap,
            catch_up_window: Some(Span(definition.catch_up_ms)),
            catch_up_latest: definition.catch_up_latest.then_some(true),
            max_runs: NonZeroU64::new(definition.runs_max),
            expected_version: None,
            dry_run: false,
            paused: None,
            _backfill: None,
        }
    }
}

/// A schedule and its state.
#[derive(Serialize, ToSchema)]
#[schema(as = ScheduleResponse)]
pub(super) struct ScheduleBody {
    name: String,
    /// 0: not saved.
    version: u64,
    #[serde(flatten)]
    #[schema(inline)]
    definition: DefinitionBody,
    #[serde(flatten)]
    #[schema(inline)]
    state: ScheduleState,
}

impl ScheduleBody {
    pub(super) fn new(schedule: Schedule, next_run_at: Option<Time>) -> Self {
        let backfill = |backfill: &Backfill| ScheduleBackfill {
            done_until: time_of(Timestamp(backfill.done_until)),
            until: time_of(Timestamp(backfill.until)),
        };
        let final_run_at = final_run(&schedule).map(time_of);
        Self {
            state: ScheduleState {
                final_run_at,
                last_run: schedule.last_run().map(run),
                last_skipped: schedule.last_skipped().map(run),
                backfill: schedule.backfill.as_ref().map(backfill),
                queued_backfills: schedule.queued_backfills.iter().map(backfill).collect(),
                history: schedule.history.iter().rev().map(run).collect(),
                created_at: time_of(Timestamp(schedule.created_at)),
                modified_at: time_of(Timestamp(schedule.modified_at)),
                paused: schedule.paused,
                note: schedule.note,
                runs: schedule.runs,
                next_run_at,
                problem: schedule.problem,
            },
            name: schedule.name,
            version: schedule.version,
            definition: schedule.definition.unwrap_or_default().into(),
        }
    }

    pub(super) fn without_history(mut self) -> Self {
        self.state.history.clear();
        self
    }
}

/// The last run of a schedule that has an end. `None` if `max_runs` can end it earlier, after too many runs to count
/// them here.
fn final_run(schedule: &Schedule) -> Option<Timestamp> {
    const COUNTED_MAX: usize = 1000;
    let definition = schedule.definition.as_ref()?;
    let calendar = Calendar::new(&schedule.name, definition.times.as_ref()?).ok()?;
    let now = Timestamp::from_system(abide_clock::time_of_day());
    let last = calendar.last(now)?;
    if definition.runs_max == 0 {
        return Some(last);
    }
    let left = usize::try_from(definition.runs_max.saturating_sub(schedule.runs)).ok()?;
    let times = std::iter::successors(calendar.next(now), |at| calendar.next(*at));
    let counted = times.take(left.min(COUNTED_MAX)).last()?;
    (left <= COUNTED_MAX || counted == last).then_some(counted)
}

fn run(run: &ScheduleRun) -> Run {
    let shown = |at: u64| time_of(Timestamp(at));
    let id = InvocationId::from_bytes(&run.invocation);
    let is_skipped = run.is_skipped();
    Run {
        scheduled_at: shown(run.nominal),
        status: match (is_skipped, run.running, &run.failure) {
            (true, _, _) => RunStatus::Skipped,
            (false, true, _) => RunStatus::Running,
            (false, false, None) => RunStatus::Succeeded,
            (false, false, Some(_)) => RunStatus::Failed,
        },
        started_at: (!is_skipped).then(|| shown(run.started_at)),
        invocation_id: id.map(|id| id.to_string()),
        failure: run.failure.as_ref().map(|failure| failure.message.clone()),
        backfill: run.is_backfill.then_some(true),
        reason: is_skipped.then(|| match run.skip_reason() {
            SkipReason::Missed => Skip::Missed,
            SkipReason::StillRunning => Skip::StillRunning,
            SkipReason::Taken => Skip::Taken,
        }),
        until: is_skipped.then(|| shown(run.skipped_until)),
    }
}

/// Past times to run.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct BackfillRequest {
    /// The first possible time.
    #[schema(value_type = String, format = DateTime)]
    from: Moment,
    /// The last possible time. The default is now.
    #[schema(value_type = Option<String>, format = DateTime)]
    until: Option<Moment>,
}

impl BackfillRequest {
    /// The first and the last possible time. By default, the range ends now.
    pub(super) fn range(&self, times: &ScheduleTimes, now: Timestamp) -> Result<(Timestamp, Timestamp), String> {
        let at = |moment: &Moment| moment.in_zone(zone_of(times), Direction::Past);
        let until = self.until.as_ref().map(at).transpose()?;
        Ok((at(&self.from)?, until.unwrap_or(now)))
    }
}
