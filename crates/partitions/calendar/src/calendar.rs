//! The nominal times of a schedule, and when its runs start.
//!
//! A *nominal time* is a time that the schedule's cron expressions or its interval define. The run for it starts then,
//! or later by a random delay if the schedule has a jitter.

use abide_state_machine::proto::ScheduleTimes;
use abide_types::Timestamp;
use croner::parser::{CronParser, FixedTimeRule};
use croner::{Cron, JobType};
use jiff::SignedDuration;
use jiff::tz::{TimeZone, TimeZoneTransition};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::local_time::LocalTime;

/// The shortest allowed interval: one second, which is also the resolution of cron expressions.
const INTERVAL_MIN_MS: u64 = 1_000;
/// The rarest times without a year, such as February 29 on a Monday, are up to 40 years apart.
pub const HORIZON_YEARS: u64 = 50;
const YEAR_MS: u64 = 366 * 24 * 3_600_000;

/// Why the times of a schedule are invalid. The messages use the field names of the admin API.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CalendarError {
    /// Both cron expressions and an interval are set, or neither.
    #[error("set either `cron` or `interval`")]
    Kind,
    /// An expression is invalid.
    #[error("invalid cron expression '{expression}': {reason}")]
    Cron {
        /// The expression.
        expression: String,
        /// The field at fault, and its valid values.
        reason: String,
    },
    /// The time zone database does not contain the name.
    #[error("unknown time zone '{0}': use a name such as 'Europe/Berlin'")]
    TimeZone(String),
    /// A time zone is set for an interval, or an offset for cron expressions.
    #[error("`time_zone` applies to `cron`, and `offset` to `interval`")]
    Unrelated,
    /// The interval is too short.
    #[error("the interval must be at least 1s")]
    Interval,
    /// The offset is not shorter than the interval.
    #[error("the offset must be shorter than the interval")]
    Offset,
}

/// The times of one schedule.
#[derive(Debug, Clone)]
pub struct Calendar {
    rule: Rule,
    start: u64,
    end: u64,
    jitter: u64,
    /// A hash of the schedule's name. It seeds the jitter, so that schedules with the same times get different delays.
    seed: u64,
}

#[derive(Debug, Clone)]
enum Rule {
    Cron { expressions: Vec<Cron>, zone: TimeZone },
    Interval { every: u64, offset: u64 },
}

impl Calendar {
    /// Reads the times of the schedule with this name.
    pub fn new(name: &str, times: &ScheduleTimes) -> Result<Self, CalendarError> {
        let rule = match (times.cron.is_empty(), times.interval_ms) {
            (false, 0) => cron(times)?,
            (true, every) if every > 0 => interval(times)?,
            _ => return Err(CalendarError::Kind),
        };
        Ok(Self {
            rule,
            start: times.start,
            end: match times.end {
                0 => u64::MAX,
                end => end,
            },
            jitter: times.jitter_ms,
            seed: xxh3_64(name.as_bytes()),
        })
    }

    /// The first nominal time after `after`. `None` if the schedule has ended.
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        let after = after.0.max(self.start.saturating_sub(1));
        let next = match &self.rule {
            Rule::Cron { expressions, zone } => {
                let after = LocalTime {
                    // Expressions have whole seconds.
                    at: jiff::Timestamp::from_second(i64::try_from(after / 1_000).ok()?).ok()?,
                    zone: zone.clone(),
                };
                let next = expressions.iter().filter_map(|expression| {
                    let found = expression.find_next_occurrence(&after, false).ok()?.at;
                    let found = skipped_before(expression, &after, found).unwrap_or(found);
                    u64::try_from(found.as_millisecond()).ok()
                });
                next.min()?
            }
            Rule::Interval { every, offset } => {
                let passed = after.checked_add(every - offset)? / every;
                passed.checked_mul(*every)?.checked_add(*offset)?
            }
        };
        (next <= self.end).then_some(Timestamp(next))
    }

    /// The last nominal time after `after`. `None` if the schedule has no end, or has ended.
    pub fn last(&self, after: Timestamp) -> Option<Timestamp> {
        if self.end == u64::MAX {
            return None;
        }
        self.last_until(after, Timestamp(self.end))
    }

    /// The last nominal time after `after` that is not later than `until`.
    pub fn last_until(&self, after: Timestamp, until: Timestamp) -> Option<Timestamp> {
        let next = |after| self.next(after).filter(|next| *next <= until);
        // A binary search: `found` is a nominal time, and none is later than `limit`.
        let mut found = next(after)?;
        let mut limit = until.0;
        while found.0 < limit {
            let middle = found.0 + (limit - found.0) / 2;
            match next(Timestamp(middle)) {
                Some(later) => found = later,
                None => limit = middle,
            }
        }
        Some(found)
    }

    /// When the run for a nominal time starts: that time plus a delay of at most the jitter. The delay is a hash of the
    /// time and the schedule's name, so every leader computes the same result.
    pub fn due(&self, nominal: Timestamp) -> Timestamp {
        let random = xxh3_64_with_seed(&nominal.0.to_le_bytes(), self.seed);
        let delay = random % self.jitter.saturating_add(1);
        Timestamp(nominal.0.saturating_add(delay))
    }
}

/// Finds a run that `croner` misses when the clocks go forward. Returns the first change of the clocks between `after`
/// and `found` that skips a fixed time of the expression. `croner` misses such a run if the skipped hour ends on a day
/// that the expression does not match, as in Greenland.
fn skipped_before(expression: &Cron, after: &LocalTime, found: jiff::Timestamp) -> Option<jiff::Timestamp> {
    if expression.determine_job_type() != JobType::FixedTime {
        return None;
    }
    let skips = |change: &TimeZoneTransition<'_>| {
        let at = change.timestamp().checked_sub(SignedDuration::from_secs(1)).ok()?;
        let offset = after.zone.to_offset(at);
        let gap = change.offset().duration_since(offset);
        let zone = TimeZone::fixed(offset);
        let unchanged = expression.find_next_occurrence(&LocalTime { at, zone }, false).ok()?;
        Some(unchanged.at.duration_since(change.timestamp()) < gap)
    };
    let changes = after.zone.following(after.at);
    let mut changes = changes.take_while(|change| change.timestamp() < found);
    let change = changes.find(|change| skips(change) == Some(true))?;
    Some(change.timestamp())
}

/// Whether a cron expression has a time in the [`HORIZON_YEARS`] after `after`. Each search for the next time of any
/// other one would go through thousands of years.
pub fn has_time_soon(expression: &str, time_zone: &str, after: Timestamp) -> bool {
    let times =
        ScheduleTimes { cron: vec![expression.to_owned()], time_zone: time_zone.to_owned(), ..Default::default() };
    let next = Calendar::new("", &times).ok().and_then(|calendar| calendar.next(after));
    next.is_some_and(|next| (next.0 - after.0) / YEAR_MS < HORIZON_YEARS)
}

/// A job at fixed hours runs once on each day, also when the clocks change. Others run at regular intervals.
fn parser() -> CronParser {
    CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard).build()
}

fn cron(times: &ScheduleTimes) -> Result<Rule, CalendarError> {
    if times.offset_ms > 0 {
        return Err(CalendarError::Unrelated);
    }
    let parser = parser();
    let parse = |expression: &String| {
        parser.parse(expression).map_err(|_| CalendarError::Cron {
            expression: expression.clone(),
            reason: abide_input::cron::fault(expression, |other| parser.parse(other).is_ok()),
        })
    };
    Ok(Rule::Cron {
        expressions: times.cron.iter().map(parse).collect::<Result<_, _>>()?,
        zone: match times.time_zone.as_str() {
            "" => TimeZone::UTC,
            name => abide_input::time::zone(name).ok_or_else(|| CalendarError::TimeZone(name.to_owned()))?,
        },
    })
}

fn interval(times: &ScheduleTimes) -> Result<Rule, CalendarError> {
    let every = times.interval_ms;
    let offset = times.offset_ms;
    if !times.time_zone.is_empty() {
        return Err(CalendarError::Unrelated);
    }
    if every < INTERVAL_MIN_MS {
        return Err(CalendarError::Interval);
    }
    if every <= offset {
        return Err(CalendarError::Offset);
    }
    Ok(Rule::Interval { every, offset })
}

/// The text of a nominal time in idempotency keys, such as `2027-01-31T09:00:00Z`.
pub fn text_of(at: Timestamp) -> String {
    let at = i64::try_from(at.0).ok().map(jiff::Timestamp::from_millisecond);
    let at = at.and_then(Result::ok).unwrap_or(jiff::Timestamp::MAX);
    at.to_string()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
