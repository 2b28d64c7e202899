//! The figures of all handlers on one node, and the node's counts for ramps. Start at [`Figures`].
//!
//! A *series* has the figures of one handler at one deployment, and the *book* has all series. Leaders first count in
//! the shard of their thread, from which the counts later move to the book; see [`crate::recent`].

use std::collections::BTreeMap;
use std::time::Duration;

use abide_partition_client::millis;
use abide_rpc::{Handler, Reply};
use abide_schema::{Evidence, RampCounts, Schema};
use abide_types::{DeploymentId, NodeId, Sent, Timestamp};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use prost::Message as _;

use crate::prometheus;
use crate::ramps::{RampCount, Review};
use crate::recent::{Recent, Shards};
use crate::report::{self as wire, Period, Query, Report};
use crate::series::{KEPT_MS, Names, Series};

/// The maximum number of series. Further handlers share the series [`OTHER`].
const SERIES_MAX: usize = 300;
/// When [`SERIES_MAX`] is reached, a series that has had no events for this long is removed to make room for a new one.
const IDLE_MS: u64 = 10 * 60_000;
/// The service and handler name of the series that adds up the handlers beyond [`SERIES_MAX`]. No real service can have
/// this name.
const OTHER: &str = "(other)";

/// The handler and the deployment for which something is counted.
#[derive(Debug, Clone, Copy)]
pub struct SeriesKey<'a> {
    /// The service.
    pub service: &'a str,
    /// The handler.
    pub handler: &'a str,
    /// The deployment. `None` before the invocation's first attempt.
    pub deployment: Option<DeploymentId>,
}

/// How an invocation has completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// With a value.
    Succeeded,
    /// With a failure that belongs to an incident.
    Failed,
    /// With the failure that a cancellation or a kill causes.
    Cancelled,
}

/// What the attempts of an invocation have sent, and the size of its journal. The leader collects these numbers, and
/// reports them with the next completion, failure, suspension or pause.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// What the attempts have sent.
    pub sent: Sent,
    /// The size of the journal.
    pub journal_bytes: u64,
}

impl Usage {
    fn add_to(self, period: &mut Period) {
        period.add(&Period {
            attempts: self.sent.attempts.into(),
            replays: self.sent.replays.into(),
            sent_bytes: self.sent.bytes,
            state_bytes: self.sent.state_bytes,
            replayed_bytes: self.sent.replayed_bytes,
            largest_journal_bytes: self.journal_bytes,
            ..Period::default()
        });
    }
}

/// The figures that the leaders of a node have counted.
#[derive(Debug, Default)]
pub struct Figures {
    book: Mutex<Book>,
    /// The counts that have not moved to the book yet. Code that needs both locks takes the shard's first.
    recent: Shards,
}

#[derive(Debug, Default)]
struct Book {
    /// The series, sorted by service, handler and deployment.
    series: Vec<(Names, Series)>,
    /// This node's counts for each ramp, by candidate and start of the ramp.
    ramps: BTreeMap<(DeploymentId, Timestamp), Evidence>,
    reviews: Vec<Review>,
}

impl Figures {
    /// Counts an invocation that has completed after `took`.
    pub fn completed(&self, subject: SeriesKey<'_>, ending: Ending, took: Duration, usage: Usage, now: Timestamp) {
        self.count(subject, now, |period| {
            period.add_completion(ending != Ending::Succeeded, millis(took));
            period.cancelled += u64::from(ending == Ending::Cancelled);
            usage.add_to(period);
        });
    }

    /// Counts a failed attempt.
    pub fn attempt_failed(&self, subject: SeriesKey<'_>, usage: Usage, now: Timestamp) {
        self.count(subject, now, |period| {
            period.failed_attempts += 1;
            usage.add_to(period);
        });
    }

    /// Counts the usage of an invocation that was suspended or paused.
    pub fn stopped(&self, subject: SeriesKey<'_>, usage: Usage, now: Timestamp) {
        self.count(subject, now, |period| usage.add_to(period));
    }

    /// Adds `ramp_counts` to the counts of a ramp, in the stage that was current at `at`. Does nothing if the subject's
    /// deployment is on neither side of a ramp.
    pub fn count_for_ramp(&self, schema: &Schema, subject: SeriesKey<'_>, at: Timestamp, ramp_counts: RampCounts) {
        let Some((candidate, ramp, side)) =
            subject.deployment.and_then(|deployment| schema.side_of(deployment, subject.service))
        else {
            return;
        };
        let handler = format!("{}/{}", subject.service, subject.handler);
        let ramps = &mut self.book.lock().ramps;
        let key = (candidate, ramp.started_at);
        if !ramps.contains_key(&key) {
            ramps.retain(|(id, at), _| schema.ramp(*id).is_some_and(|ramp| ramp.started_at == *at));
        }
        ramps.entry(key).or_default().add(handler, ramp.stage_at(at), side, ramp_counts);
    }

    /// Replaces what this node reports about the ramps that it judges.
    pub fn publish(&self, reviews: Vec<Review>) {
        self.book.lock().reviews = reviews;
    }

    /// Encodes the periods of all series and the counts of ramps, for [`Self::restore`].
    pub fn save(&self) -> Vec<u8> {
        let book = self.book();
        let report = Report { series: book.series(|_| true, 0, 1), ramps: book.ramp_counts(), ..Report::default() };
        drop(book);
        report.encode_to_vec()
    }

    /// Adds saved figures. Returns false if they are damaged.
    pub fn restore(&self, saved: &[u8], now: Timestamp) -> bool {
        let Ok(report) = Report::decode(saved) else {
            return false;
        };
        let mut book = self.book();
        for count in &report.ramps {
            if let Some(ramp) = count.ramp() {
                count.add_to(book.ramps.entry(ramp).or_default());
            }
        }
        for saved in report.series {
            let subject = SeriesKey {
                service: &saved.service,
                handler: &saved.handler,
                deployment: saved.deployment.parse().ok(),
            };
            for period in saved.periods.iter().filter(|period| now.0.abs_diff(period.at) <= KEPT_MS) {
                let periods = &mut book.series_of(subject, now).periods;
                let sum = periods.entry(period.at).or_default();
                sum.at = period.at;
                sum.add(period);
            }
        }
        true
    }

    /// The totals as metrics. `labels` are those of the node, as `name="value"` with commas between them.
    pub fn to_prometheus(&self, schema: &Schema, labels: &str) -> String {
        let book = self.book();
        let totals = book.series.iter().map(|(names, series)| (names.clone(), series.total.clone()));
        let totals: Vec<_> = totals.collect();
        drop(book);
        prometheus::write(&totals, schema, labels)
    }

    fn report(&self, query: &Query) -> Report {
        let book = self.book();
        Report {
            series: book.series(|service| query.all_services || service == query.service, query.since, query.period_ms),
            ramps: book.ramp_counts(),
            reviews: book.reviews.clone(),
            all_services: query.all_services,
        }
    }

    fn count(&self, subject: SeriesKey<'_>, now: Timestamp, count: impl FnOnce(&mut Period)) {
        let mut recent = self.recent.of_this_thread().lock();
        if !recent.has_room(now) {
            self.book.lock().add(&mut recent);
        }
        count(recent.period((subject.service, subject.handler, subject.deployment), now));
    }

    /// Moves the counts of all shards to the book, and returns the locked book.
    fn book(&self) -> MutexGuard<'_, Book> {
        for shard in self.recent.iter() {
            let mut recent = shard.lock();
            self.book.lock().add(&mut recent);
        }
        self.book.lock()
    }
}

impl Book {
    fn add(&mut self, recent: &mut Recent) {
        let (at, periods) = recent.take();
        for ((service, handler, deployment), period) in periods {
            let subject = SeriesKey { service: &service, handler: &handler, deployment };
            self.series_of(subject, at).count(at, |sum| sum.add(&period));
        }
    }

    fn ramp_counts(&self) -> Vec<RampCount> {
        self.ramps.iter().flat_map(|((id, at), evidence)| RampCount::all(*id, *at, evidence)).collect()
    }

    fn series(&self, is_wanted: impl Fn(&str) -> bool, since: u64, period_ms: u64) -> Vec<wire::Series> {
        let wanted = self.series.iter().filter(|((service, ..), _)| is_wanted(service));
        let series = wanted.map(|((service, handler, deployment), series)| wire::Series {
            service: service.clone(),
            handler: handler.clone(),
            deployment: deployment.map(|id| id.to_string()).unwrap_or_default(),
            periods: series.periods(since, period_ms),
        });
        series.collect()
    }

    fn position(&self, subject: SeriesKey<'_>) -> Result<usize, usize> {
        let wanted = (subject.service, subject.handler, subject.deployment);
        self.series.binary_search_by(|((service, handler, id), _)| (&**service, &**handler, *id).cmp(&wanted))
    }

    fn series_of(&mut self, mut subject: SeriesKey<'_>, now: Timestamp) -> &mut Series {
        let mut position = self.position(subject);
        if position.is_err() && self.series.len() >= SERIES_MAX {
            let times = self.series.iter().map(|(_, series)| series.active_at());
            match times.zip(0..).min().filter(|(at, _)| at + IDLE_MS < now.0) {
                Some((_, idlest)) => drop(self.series.remove(idlest)),
                None => {
                    subject.service = OTHER;
                    subject.handler = OTHER;
                    subject.deployment = None;
                }
            }
            position = self.position(subject);
        }
        let index = position.unwrap_or_else(|index| {
            let names = (subject.service.to_owned(), subject.handler.to_owned(), subject.deployment);
            self.series.insert(index, (names, Series::default()));
            index
        });
        &mut self.series[index].1
    }
}

impl Handler for Figures {
    fn on_message(&self, _: NodeId, _: Bytes) {}

    fn on_call(&self, _: NodeId, payload: Bytes, reply: Reply) {
        match Query::decode(payload) {
            Ok(query) => reply.send(self.report(&query).encode_to_vec().into()),
            Err(_) => reply.refuse("invalid query"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(KEPT_MS);

    fn complete(figures: &Figures, deployment: u128, now: Timestamp) {
        let subject = SeriesKey { service: "S", handler: "h", deployment: Some(DeploymentId(deployment)) };
        let took = Duration::from_millis(3);
        figures.completed(subject, Ending::Succeeded, took, Usage::default(), now);
    }

    #[test]
    fn the_number_of_series_is_limited_and_idle_ones_make_room() {
        let figures = Figures::default();
        (0..1000).for_each(|deployment| complete(&figures, deployment, NOW));
        let has =
            |deployment| figures.to_prometheus(&Schema::default(), "").contains(&DeploymentId(deployment).to_string());
        assert_eq!(figures.book().series.len(), SERIES_MAX + 1);
        assert_eq!(figures.book().series[0].1.total.succeeded, 700, "the shared one");
        assert!(has(0) && !has(999));
        complete(&figures, 999, Timestamp(NOW.0 + 2 * IDLE_MS));
        assert_eq!(figures.book().series.len(), SERIES_MAX + 1);
        assert!(has(999));
    }

    #[test]
    fn counts_of_all_threads_add_up_in_their_minutes() {
        let figures = Figures::default();
        let minute = |minute: u64| Timestamp(NOW.0 + minute * 60_000);
        std::thread::scope(|threads| {
            for _ in 0..40 {
                threads.spawn(|| [0, 0, 1].map(|at| complete(&figures, 1, minute(at))));
            }
        });
        let periods = figures.book().series[0].1.periods(0, 1);
        let counts = periods.iter().map(|period| (Timestamp(period.at), period.succeeded));
        assert_eq!(Vec::from_iter(counts), [(minute(0), 80), (minute(1), 40)]);
    }

    #[test]
    fn a_completion_does_not_wait_for_the_book() {
        let figures = Figures::default();
        let book = figures.book();
        (0..3).for_each(|deployment| complete(&figures, deployment, NOW));
        drop(book);
        assert_eq!(figures.book().series.len(), 3);
    }

    #[test]
    fn periods_survive_a_restart_and_totals_start_again() {
        let before = Figures::default();
        let after = Figures::default();
        complete(&before, 1, NOW);
        complete(&after, 1, NOW);
        assert!(after.restore(&before.save(), NOW) && !after.restore(b"\xff", NOW));
        let book = after.book();
        let series = &book.series[0].1;
        assert_eq!((series.total.succeeded, series.periods(0, 1)[0].succeeded), (1, 2));
    }
}
