//! The document with the schedule of backups and their state.
//!
//! A *run* creates a backup if the last good one is an interval old. Then it checks the backups and deletes old ones.

mod forks;
mod former;

use std::time::Duration;

use abide_metadata::{Document, View, keys};
use abide_partition_client::millis;
use abide_rpc::proto::cluster::{BackupSchedule, DamagedBackup};
use abide_snapshots::{Census, History, OwnBackups, RepositoryError};
use abide_types::{Timestamp, error_chain};
use serde::{Deserialize, Serialize};

pub(crate) use self::forks::{FORKED, Forks};
pub(crate) use self::former::former_of;
pub use self::former::locate_former;

/// A failed run is repeated after this time, unless the next backup is due earlier.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// The longest time between two runs.
const CHECK_AFTER: Duration = Duration::from_secs(60 * 60);
/// The number of damaged backups that the document names.
const DAMAGED_MAX: usize = 8;
/// The failure of a run that has lost its claim.
const INTERRUPTED: &str = "the run was interrupted, because its node stopped, stalled or could not reach the metadata";

/// The metadata document [`keys::BACKUPS`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Schedule {
    #[serde(skip)]
    version: u64,
    /// `None` without a schedule.
    pub settings: Option<Settings>,
    /// Set while a node creates a backup, or has stopped in the middle of one.
    pub claim: Option<Claim>,
    /// When the last run began that has ended.
    ran_at: Option<u64>,
    /// The scheduled backups that began by this time belong to the schedule, even if no list has them.
    known_until: Option<u64>,
    /// Whether [`OwnBackups`] has all backups of the schedule. A document of version 0.7.0 or earlier has no list.
    is_listed: bool,
    /// The ID of the run that such a document shows as unfinished.
    unlisted_run: Option<String>,
    /// The backups of other histories at the destination.
    pub(crate) forks: Forks,
    /// Whether an operator has changed the settings or the backups since the last run began.
    is_run_wanted: bool,
    /// The last backup at the destination that has succeeded.
    pub last_id: String,
    /// When it was created, or else when the destination was set.
    good_at: u64,
    /// Why the last run has failed. Empty if it has not.
    pub failure: String,
    /// The ids and problems of the latest damaged backups, and the number of all.
    damaged: Vec<(String, String)>,
    damaged_count: usize,
    /// The id and the time of the last backup of an operator or of a former schedule.
    unscheduled: Option<(String, u64)>,
    /// The destination of that backup. A document of version 0.6.0 or earlier lacks it.
    unscheduled_url: Option<String>,
    is_turned_off: bool,
    /// The number of backups that the last schedule kept. It applies again if the next one does not name a number.
    former_keep: Option<u32>,
}

/// What an operator has ordered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The destination.
    pub url: String,
    /// The interval.
    pub every_ms: u64,
    /// The number of backups to keep.
    pub keep: u32,
}

/// The right of one node to create a backup and to delete old ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The id of the backup.
    pub id: String,
    /// Its destination.
    pub url: String,
    /// Increases while the node works, so that others can tell when it has stopped.
    pub renewals: u64,
}

/// What an operator has done with a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// Created it.
    Created {
        /// When.
        at: u64,
    },
    /// Found it intact.
    Verified,
    /// Found it damaged.
    Damaged,
    /// Deleted it.
    Deleted,
}

/// How a run has ended.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The backups at the destination, if they were checked.
    pub history: Option<History>,
    /// Set if the run has updated the list of the cluster's backups.
    pub census: Option<Census>,
    /// Why it has failed.
    pub failure: Option<String>,
}

impl Document for Schedule {
    const KEY: &'static str = keys::BACKUPS;

    fn version(&self) -> u64 {
        self.version
    }

    fn set_version(&mut self, version: u64) {
        self.version = version;
    }
}

impl Schedule {
    /// The document in a view, if it is valid.
    pub fn of(view: &View) -> Option<Self> {
        Self::from_versioned(view.raw(Self::KEY)?).ok()
    }

    /// Changes the settings. The first backup at a new destination is due at once.
    pub fn set(&mut self, settings: Option<Settings>, now: Timestamp) {
        if settings.as_ref().map(|settings| &settings.url) != self.url() {
            let is_scheduled = self.last_backup() != self.unscheduled;
            let last_url = if is_scheduled { self.url() } else { self.unscheduled_url.as_ref() };
            let unscheduled_url = last_url.cloned();
            *self = Self {
                version: self.version,
                claim: self.claim.take(),
                good_at: now.0,
                unscheduled: self.last_backup(),
                unscheduled_url,
                former_keep: self.keep(),
                is_listed: self.is_listed,
                ..Self::default()
            };
        }
        self.is_run_wanted = true;
        self.is_turned_off = settings.is_none();
        self.settings = settings;
    }

    /// The number of backups that the schedule keeps, or kept before it was turned off.
    pub fn keep(&self) -> Option<u32> {
        self.settings.as_ref().map(|settings| settings.keep).or(self.former_keep)
    }

    /// Notes what an operator has done with a backup at `url`. Returns whether the document has changed.
    pub fn note(&mut self, url: &str, id: &str, event: Event) -> bool {
        let before = self.clone();
        match event {
            Event::Created { at } => {
                self.unscheduled = Some((id.to_owned(), at));
                self.unscheduled_url = Some(url.to_owned());
            }
            Event::Damaged | Event::Deleted => _ = self.unscheduled.take_if(|(last, _)| last == id),
            Event::Verified => {}
        }
        let is_here = self.is_at(url);
        if is_here && event == Event::Deleted {
            self.forks.remove(id);
        }
        // A new backup can repair others.
        self.is_run_wanted |= is_here && (matches!(event, Event::Damaged | Event::Deleted) || self.damaged_count > 0);
        *self != before
    }

    /// The time of the last backup at any destination.
    pub(crate) fn last_backup_at(&self) -> Option<u64> {
        self.last_backup().map(|(_, at)| at)
    }

    /// The ID and the time of the last backup at any destination.
    pub fn last_backup(&self) -> Option<(String, u64)> {
        let scheduled = (!self.last_id.is_empty()).then(|| (self.last_id.clone(), self.good_at));
        scheduled.into_iter().chain(self.unscheduled.clone()).max_by_key(|(_, at)| *at)
    }

    /// Adds to `own` the scheduled backups at `url` from the time before the cluster had a list.
    ///
    /// This happens once for each destination, and again if the stored document is not marked as listed.
    pub fn adopt(&self, own: &mut OwnBackups, url: &str, now: Timestamp) {
        if self.is_listed && own.has(url) {
            return;
        }
        if self.is_at(url) {
            let last = Some(self.last_id.clone()).filter(|id| !id.is_empty());
            let running = self.claim.as_ref().map(|claim| claim.id.clone());
            own.adopt(url, self.known_until(), [last, running, self.unlisted_run.clone()].into_iter().flatten());
        } else {
            own.adopt(url, now.0, []);
        }
    }

    fn known_until(&self) -> u64 {
        self.known_until.or(self.ran_at).unwrap_or(self.good_at)
    }

    /// The destinations of the schedule and of the last other backup.
    pub fn destinations(&self) -> impl Iterator<Item = &String> {
        self.url().into_iter().chain(&self.unscheduled_url)
    }

    /// Whether no operator has set the schedule or turned it off.
    pub(crate) fn is_undecided(&self) -> bool {
        self.settings.is_none() && !self.is_turned_off
    }

    fn url(&self) -> Option<&String> {
        self.settings.as_ref().map(|settings| &settings.url)
    }

    fn is_at(&self, url: &str) -> bool {
        self.url().is_some_and(|own| own.trim_end_matches('/') == url.trim_end_matches('/'))
    }

    /// Whether a run is due.
    pub fn is_due(&self, now: Timestamp) -> bool {
        self.settings.as_ref().is_some_and(|settings| {
            let pause = match self.failure.is_empty() {
                _ if self.is_run_wanted || self.claim.is_some() => 0,
                true if self.needs_backup(now) => 0,
                true => millis(CHECK_AFTER),
                false => settings.every_ms.min(millis(RETRY_AFTER)),
            };
            // In both directions, because a clock may have been ahead.
            self.ran_at.is_none_or(|at| pause <= at.abs_diff(now.0))
        })
    }

    /// Whether a run has to create a backup.
    pub fn needs_backup(&self, now: Timestamp) -> bool {
        let is_old = |settings: &Settings| settings.every_ms <= self.good_at.abs_diff(now.0);
        self.last_id.is_empty() || self.settings.as_ref().is_some_and(is_old)
    }

    /// Claims a run. Returns the claim of the last one, if that was interrupted.
    pub fn begin(&mut self, id: &str, url: &str) -> Option<Claim> {
        self.note_interruption();
        self.is_run_wanted = false;
        if !self.is_listed && self.unlisted_run.is_none() {
            self.unlisted_run = self.claim.as_ref().map(|claim| claim.id.clone());
        }
        self.claim.replace(Claim { id: id.to_owned(), url: url.to_owned(), renewals: 0 })
    }

    /// Counts the run that has the claim as failed. The claim stays, because its requests can still be on their way.
    pub fn note_interruption(&mut self) {
        if self.claim.as_ref().is_some_and(|claim| Some(&claim.url) == self.url()) {
            INTERRUPTED.clone_into(&mut self.failure);
        }
    }

    /// Notes the backup of the current run.
    pub fn backed_up(&mut self, at: u64) {
        if let Some(claim) = self.claim.clone().filter(|claim| Some(&claim.url) == self.url()) {
            self.last_id = claim.id;
            self.good_at = at;
        }
    }

    /// Ends the claim of a run that began at `begun`.
    pub fn finish(&mut self, begun: Timestamp, outcome: &Outcome) {
        if self.claim.take().is_none_or(|claim| Some(&claim.url) != self.url()) {
            return;
        }
        self.known_until = Some(self.known_until());
        if let Some(census) = &outcome.census {
            self.is_listed = true;
            self.unlisted_run = None;
            self.forks = Forks::of(&census.forks);
        }
        self.ran_at = Some(begun.0);
        self.failure = outcome.failure.clone().unwrap_or_default();
        let Some(history) = &outcome.history else {
            return;
        };
        let damaged = history.problems.iter().rev().filter(|(_, error)| error.is_damage());
        self.damaged = damaged.map(|(id, error)| (id.clone(), error_chain(error))).collect();
        self.unscheduled.take_if(|(last, _)| self.damaged.iter().any(|(id, _)| id == last));
        self.damaged_count = self.damaged.len();
        self.damaged.truncate(DAMAGED_MAX);
        // A damaged or deleted backup is replaced without waiting for the interval. A failed read says nothing about
        // it.
        if history.problems.get(&self.last_id).is_none_or(RepositoryError::is_damage) {
            (self.last_id, self.good_at) = history.latest().cloned().unwrap_or((String::new(), self.good_at));
        }
    }

    /// `None` without a schedule.
    pub fn status(self, now: Timestamp) -> Option<BackupSchedule> {
        let Settings { url, every_ms, keep } = self.settings?;
        Some(BackupSchedule {
            url,
            every_ms,
            keep,
            last_id: self.last_id,
            age_ms: now.0.saturating_sub(self.good_at),
            failure: self.failure,
            damaged: self.damaged.into_iter().map(|(id, problem)| DamagedBackup { id, problem }).collect(),
            damaged_count: self.damaged_count as u64,
            forked_id: self.forks.latest().map(|fork| fork.id.clone()).unwrap_or_default(),
            forked_count: self.forks.count as u64,
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    fn hourly(url: &str) -> Option<Settings> {
        let url = url.to_owned();
        let every_ms = HOUR;
        Some(Settings { url, every_ms, keep: 2 })
    }

    fn run(schedule: &mut Schedule, url: &str, at: u64, failure: Option<&str>) {
        schedule.begin(&format!("at{at}"), url);
        if failure.is_none_or(|step| step == "pruning") {
            schedule.backed_up(at);
        }
        let history = None;
        let failure = failure.map(str::to_owned);
        let census = (failure.as_deref() != Some("listing")).then(Census::default);
        schedule.finish(Timestamp(at), &Outcome { history, census, failure });
    }

    #[test]
    fn a_failed_or_interrupted_pruning_is_repeated_without_a_backup() {
        let mut schedule = Schedule::default();
        schedule.set(hourly("a"), Timestamp(0));
        run(&mut schedule, "a", 0, Some("pruning"));
        let next = |schedule: &Schedule, at| (schedule.is_due(Timestamp(at)), schedule.needs_backup(Timestamp(at)));
        assert_eq!(next(&schedule, 59_999), (false, false));
        assert_eq!(next(&schedule, 60_000), (true, false));
        assert_eq!(next(&schedule, HOUR), (true, true));
        run(&mut schedule, "a", HOUR, None);
        schedule.begin("interrupted", "a");
        schedule.backed_up(2 * HOUR);
        assert_eq!(next(&schedule, 2 * HOUR + 1), (true, false));
    }

    #[test]
    fn an_interrupted_run_counts_as_failed_until_another_one_succeeds() {
        let mut schedule = Schedule::default();
        schedule.set(hourly("a"), Timestamp(0));
        schedule.begin("first", "a");
        assert_eq!(schedule.failure, "");
        schedule.begin("second", "a");
        assert_eq!(schedule.failure, INTERRUPTED);
        run(&mut schedule, "a", 1, None);
        assert_eq!(schedule.failure, "");

        schedule.begin("at the former destination", "a");
        schedule.set(hourly("b"), Timestamp(2));
        schedule.begin("third", "b");
        assert_eq!(schedule.failure, "");
    }

    #[test]
    fn the_number_of_backups_outlasts_a_schedule_that_is_turned_off() {
        let mut schedule = Schedule::default();
        assert_eq!(schedule.keep(), None);
        for settings in [hourly("a"), None, None] {
            schedule.set(settings, Timestamp(0));
            assert_eq!(schedule.keep(), Some(2));
        }
    }

    #[test]
    fn the_destination_of_the_last_backup_outlasts_its_schedule() {
        let mut schedule = Schedule::default();
        schedule.note("manual", "first", Event::Created { at: 1 });
        schedule.set(hourly("a"), Timestamp(2));
        assert_eq!(Vec::from_iter(schedule.destinations()), ["a", "manual"]);
        run(&mut schedule, "a", HOUR, None);
        schedule.set(None, Timestamp(2 * HOUR));
        assert_eq!(Vec::from_iter(schedule.destinations()), ["a"]);
    }

    #[test]
    fn a_run_that_cannot_list_the_backups_leaves_later_ones_unknown() {
        let mut schedule = Schedule::default();
        schedule.set(hourly("a"), Timestamp(1));
        run(&mut schedule, "a", HOUR, Some("listing"));
        assert_eq!(schedule.known_until(), 1);
        run(&mut schedule, "a", 2 * HOUR, Some("listing"));
        assert_eq!(schedule.known_until(), 1);
    }

    #[test]
    fn backups_without_a_list_are_adopted_at_first_and_for_a_stored_document_without_the_mark() {
        let adopted = |schedule: &Schedule, own: &mut OwnBackups, url| {
            schedule.adopt(own, url, Timestamp(9 * HOUR));
            serde_json::to_value(&*own).unwrap()["destinations"][url].to_string()
        };
        let mut own = OwnBackups::default();
        let mut schedule = Schedule::default();
        schedule.set(hourly("a"), Timestamp(1));
        let first = adopted(&schedule, &mut own, "a");
        assert!(first.contains(r#""adopted_until":1"#), "{first}");
        run(&mut schedule, "a", HOUR, None);
        assert_eq!(adopted(&schedule, &mut own, "a"), first);
        for settings in [None, hourly("b"), hourly("a")] {
            schedule.set(settings, Timestamp(2 * HOUR));
            assert_eq!(adopted(&schedule, &mut own, "a"), first);
        }
        assert!(adopted(&schedule, &mut own, "b").contains(&(9 * HOUR).to_string()));

        let stored = serde_json::json!({
            "settings": hourly("a"),
            "ran_at": 3 * HOUR,
            "claim": { "id": "interrupted", "url": "a", "renewals": 0 },
        });
        let mut schedule: Schedule = serde_json::from_value(stored).unwrap();
        run(&mut schedule, "a", 4 * HOUR, Some("listing"));
        let again = adopted(&schedule, &mut own, "a");
        assert!(
            again.contains(&format!(r#""adopted_until":{}"#, 3 * HOUR)) && again.contains("interrupted"),
            "{again}"
        );
    }

    #[test]
    fn daily_backups_are_checked_each_hour() {
        let mut schedule = Schedule::default();
        schedule.set(hourly("a").map(|settings| Settings { every_ms: 24 * HOUR, ..settings }), Timestamp(0));
        run(&mut schedule, "a", 0, None);
        assert!(!schedule.is_due(Timestamp(HOUR - 1)));
        assert!(schedule.is_due(Timestamp(HOUR)) && !schedule.needs_backup(Timestamp(HOUR)));
    }

    #[test]
    fn a_failure_is_repeated_soon_and_keeps_the_last_good_backup() {
        let mut schedule = Schedule::default();
        assert!(!schedule.is_due(Timestamp(0)));
        schedule.set(hourly("a"), Timestamp(0));
        assert!(schedule.is_due(Timestamp(0)));
        run(&mut schedule, "a", 0, None);
        assert!(!schedule.is_due(Timestamp(HOUR - 1)));
        run(&mut schedule, "a", HOUR, Some("full"));
        assert!(schedule.is_due(Timestamp(HOUR + 60_000)));
        let status = schedule.status(Timestamp(HOUR)).unwrap();
        assert_eq!((&*status.last_id, status.age_ms, &*status.failure), ("at0", HOUR, "full"));
    }

    #[test]
    fn neither_a_wrong_clock_nor_a_former_destination_delays_a_backup() {
        let mut schedule = Schedule::default();
        schedule.set(hourly("a"), Timestamp(0));
        run(&mut schedule, "a", 99 * HOUR, None);
        assert!(schedule.is_due(Timestamp(HOUR)));
        schedule.set(hourly("b"), Timestamp(HOUR));
        run(&mut schedule, "a", HOUR, None);
        assert!(schedule.is_due(Timestamp(HOUR)));
    }
}
