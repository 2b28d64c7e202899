//! The figures of one handler at one deployment.

use std::collections::BTreeMap;

use abide_types::{DeploymentId, Timestamp};

use crate::report::Period;

pub(crate) const MINUTE_MS: u64 = 60_000;
/// Periods of the last `FINE_MS` are a minute long. Older ones are joined into periods of [`COARSE_PERIOD_MS`].
const FINE_MS: u64 = 70 * MINUTE_MS;
const COARSE_PERIOD_MS: u64 = 10 * MINUTE_MS;
/// How long periods are kept.
pub(crate) const KEPT_MS: u64 = 24 * 60 * MINUTE_MS + COARSE_PERIOD_MS;

/// The service, the handler and the deployment.
pub(crate) type Names = (String, String, Option<DeploymentId>);

/// The totals since the node has started, and the periods of the last day.
#[derive(Debug, Default)]
pub(crate) struct Series {
    pub(crate) total: Period,
    /// The periods, by their start.
    pub(crate) periods: BTreeMap<u64, Period>,
}

impl Series {
    /// Applies `count` to the totals and to the current minute.
    pub(crate) fn count(&mut self, now: Timestamp, count: impl Fn(&mut Period)) {
        count(&mut self.total);
        let at = now.0 - now.0 % MINUTE_MS;
        if !self.periods.contains_key(&at) {
            self.age(now);
        }
        count(self.periods.entry(at).or_insert_with(|| starting(at)));
    }

    /// The start of the last period.
    pub(crate) fn active_at(&self) -> u64 {
        self.periods.last_key_value().map_or(0, |(at, _)| *at)
    }

    /// The periods from `since` on, joined to the given length.
    pub(crate) fn periods(&self, since: u64, period_ms: u64) -> Vec<Period> {
        joined(self.periods.range(since..).map(|(_, period)| period), period_ms).into_values().collect()
    }

    /// Joins old periods into longer ones, and drops those that are older than [`KEPT_MS`]. Also drops periods that a
    /// wrong clock has put equally far into the future.
    fn age(&mut self, now: Timestamp) {
        self.periods.retain(|at, _| now.0.abs_diff(*at) <= KEPT_MS);
        let fine = now.0.saturating_sub(FINE_MS);
        let mut recent = self.periods.split_off(&(fine - fine % COARSE_PERIOD_MS));
        self.periods = joined(self.periods.values(), COARSE_PERIOD_MS);
        self.periods.append(&mut recent);
    }
}

fn joined<'a>(periods: impl Iterator<Item = &'a Period>, period_ms: u64) -> BTreeMap<u64, Period> {
    let mut joined = BTreeMap::new();
    for period in periods {
        let at = period.at - period.at % period_ms.max(1);
        joined.entry(at).or_insert_with(|| starting(at)).add(period);
    }
    joined
}

fn starting(at: u64) -> Period {
    Period { at, ..Period::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_keeps_a_day_in_few_periods() {
        let mut series = Series::default();
        let minutes = 3 * 24 * 60;
        for minute in 0..minutes {
            series.count(Timestamp(minute * MINUTE_MS), |period| period.add_completion(false, 1));
        }
        assert!(series.periods.len() < 230, "{}", series.periods.len());
        assert_eq!(series.total.succeeded, minutes);
        let last = |length: u64, period_ms| series.periods((minutes - length) * MINUTE_MS, period_ms);
        let counts = |periods: Vec<Period>| periods.iter().map(|period| period.succeeded).collect::<Vec<_>>();
        assert_eq!(counts(last(60, MINUTE_MS)), [1; 60]);
        assert_eq!(counts(last(24 * 60, COARSE_PERIOD_MS)), [10; 144]);
    }
}
