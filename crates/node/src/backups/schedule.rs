//! The document with the schedule of backups and their state.

use std::time::Duration;

use abide_metadata::{Document, View, keys};
use abide_partition_client::millis;
use abide_rpc::proto::cluster::BackupSchedule;
use abide_types::Timestamp;
use serde::{Deserialize, Serialize};

/// A failed backup is repeated after this time, unless the next one is due earlier.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The metadata document [`keys::BACKUPS`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Schedule {
    #[serde(skip)]
    pub(super) version: u64,
    pub(super) settings: Option<Settings>,
    /// Set while a node creates a backup, or has stopped in the middle of one.
    pub(super) claim: Option<Claim>,
    /// When the last run began that has ended.
    tried_at: Option<u64>,
    /// The last backup at the destination that has succeeded.
    last_id: String,
    /// When it was created, or else when the destination was set.
    good_at: u64,
    failure: String,
}

/// What an operator has ordered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) url: String,
    pub(crate) every_ms: u64,
    pub(crate) keep: u32,
}

/// The right of one node to create a backup and to delete old ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    /// The id of the backup.
    pub(super) id: String,
    pub(super) url: String,
    pub(super) renewals: u64,
}

/// How a run has ended.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// The time of the backup, if it was created.
    pub(super) created_at: Option<u64>,
    pub(super) failure: Option<String>,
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
    pub(crate) fn of(view: &View) -> Option<Self> {
        Self::from_versioned(view.raw(Self::KEY)?).ok()
    }

    /// Changes the settings. The first backup at a new destination is due at once.
    pub(crate) fn set(&mut self, settings: Option<Settings>, now: Timestamp) {
        if settings.as_ref().map(|it| &it.url) != self.url() {
            (self.tried_at, self.good_at) = (None, now.0);
            self.last_id.clear();
            self.failure.clear();
        }
        self.settings = settings;
    }

    fn url(&self) -> Option<&String> {
        self.settings.as_ref().map(|settings| &settings.url)
    }

    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        self.settings.as_ref().is_some_and(|settings| {
            let pause = match self.failure.is_empty() {
                true => settings.every_ms,
                false => settings.every_ms.min(millis(RETRY_AFTER)),
            };
            // In both directions, because a clock may have been ahead.
            self.tried_at.is_none_or(|at| pause <= at.abs_diff(now.0))
        })
    }

    /// Ends the claim of a run that began at `begun`.
    pub(super) fn finish(&mut self, begun: Timestamp, outcome: &Outcome) {
        let Some(claim) = self
            .claim
            .take()
            .filter(|claim| Some(&claim.url) == self.url())
        else {
            return;
        };
        self.tried_at = Some(begun.0);
        self.failure = outcome.failure.clone().unwrap_or_default();
        if let Some(at) = outcome.created_at {
            (self.last_id, self.good_at) = (claim.id, at);
        }
    }

    /// `None` without a schedule.
    pub(crate) fn status(self, now: Timestamp) -> Option<BackupSchedule> {
        let Settings {
            url,
            every_ms,
            keep,
        } = self.settings?;
        Some(BackupSchedule {
            url,
            every_ms,
            keep,
            last_id: self.last_id,
            age_ms: now.0.saturating_sub(self.good_at),
            failure: self.failure,
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    fn hourly(url: &str) -> Option<Settings> {
        let (url, every_ms) = (url.to_owned(), HOUR);
        Some(Settings {
            url,
            every_ms,
            keep: 2,
        })
    }

    fn run(schedule: &mut Schedule, url: &str, at: u64, failure: Option<&str>) {
        let (id, url) = (format!("at{at}"), url.to_owned());
        schedule.claim = Some(Claim {
            id,
            url,
            renewals: 0,
        });
        let (created_at, failure) = (failure.is_none().then_some(at), failure.map(str::to_owned));
        schedule.finish(
            Timestamp(at),
            &Outcome {
                created_at,
                failure,
            },
        );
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
        assert_eq!(
            (&*status.last_id, status.age_ms, &*status.failure),
            ("at0", HOUR, "full")
        );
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
