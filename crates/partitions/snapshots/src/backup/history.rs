//! Decides which scheduled backups are kept. Start at [`History::read`].

use std::collections::BTreeMap;

use super::backups::Backups;
use super::known::KnownBackups;
use super::listed::ListedBackup;
use super::markers::Owner;
use crate::error::RepositoryError;
use crate::files::KnownFiles;
use crate::inventory::Depth;

/// What a backup schedule promises: `keep` intact backups, of which the oldest is `keep - 1` intervals older than the
/// latest. For example, seven daily backups reach six days back.
#[derive(Debug, Clone, Copy)]
pub struct Retention {
    /// The number of backups.
    pub keep: usize,
    /// The interval in milliseconds.
    pub every_ms: u64,
}

/// The backups of a cluster, with the results of checking them.
#[derive(Debug)]
pub struct History {
    /// The ids and times of the scheduled backups since the last recovery, oldest first.
    scheduled: Vec<(String, u64)>,
    /// The backups that cannot be restored now, by ID, each with the reason. Includes backups that operators have
    /// created, and all backups whose manifest is unreadable.
    pub problems: BTreeMap<String, RepositoryError>,
}

impl History {
    /// Checks the backups of a cluster. The backup `latest` counts as the latest, even if a wrong clock makes it look
    /// old.
    ///
    /// # Errors
    /// The store cannot list the backups.
    pub async fn read(
        backups: &Backups,
        known: &KnownBackups,
        latest: &str,
        files: &KnownFiles,
    ) -> Result<Self, RepositoryError> {
        let mut scheduled = Vec::new();
        let mut problems = BTreeMap::new();
        let check = backups.check(files);
        for backup in backups.list().await? {
            let checked = match backup.manifest {
                Ok(manifest) if manifest.cluster != *known.cluster() || known.fork(&manifest).is_some() => continue,
                Ok(manifest) if known.belongs_to_schedule(&manifest) => {
                    scheduled.push((backup.id.clone(), backup.created_at));
                    check.backup(&manifest, Depth::Changed).await
                }
                Ok(manifest) => check.backup(&manifest, Depth::Noted).await,
                Err(error) => Err(error),
            };
            problems.extend(checked.err().map(|error| (backup.id, error)));
        }
        scheduled.sort_by_key(|(id, _)| id == latest);
        Ok(Self { scheduled, problems })
    }

    /// The id and the time of the latest intact scheduled backup.
    pub fn latest(&self) -> Option<&(String, u64)> {
        self.scheduled.iter().rfind(|(id, _)| !self.problems.contains_key(id))
    }

    /// Deletes the scheduled backups that neither `retention` nor a copy of the cluster needs. `run` must be listed.
    ///
    /// # Errors
    /// As for [`Backups::delete`].
    pub async fn prune(
        &mut self,
        backups: &Backups,
        known: &KnownBackups,
        run: &str,
        retention: Retention,
        now: u64,
    ) -> Result<(), RepositoryError> {
        if self.surplus(retention).is_empty() {
            return Ok(());
        }
        let mut surplus = Vec::new();
        let select = |listed: &[ListedBackup]| {
            // An operator may have deleted backups since the check, and a copy may have created its first one.
            self.scheduled.retain(|(id, _)| listed.iter().any(|backup| backup.id == *id));
            surplus = self.surplus(retention);
            let shared = known.shared(&surplus, listed);
            surplus.retain(|id| !shared.contains(id));
            surplus.clone()
        };
        let owner = Owner { id: Some(run), schedule: Some(known.cluster()) };
        backups.delete_selected(owner, now, select).await?;
        self.scheduled.retain(|(id, _)| !surplus.contains(id));
        self.problems.retain(|id, _| !surplus.contains(id));
        Ok(())
    }

    /// Returns the IDs of the scheduled backups that can be deleted.
    ///
    /// While there are too many intact backups, the oldest is dropped if the next one is old enough for the promise.
    /// Otherwise the backup closest to its successor is dropped. A backup with a problem is dropped only if the promise
    /// is met and all intact backups are newer.
    ///
    /// **Invariant:** the deletion takes neither the number nor the time span of the intact backups below the promise.
    fn surplus(&self, retention: Retention) -> Vec<String> {
        let Some((_, latest)) = self.latest() else {
            return Vec::new();
        };
        let keep = retention.keep.max(1);
        let every = retention.every_ms;
        // Allow 1% of an interval less. Otherwise a backup that was a moment late would be deleted instead of the
        // oldest.
        let span = every.saturating_mul(keep as u64 - 1).saturating_sub(every / 100);
        let ages = self.scheduled.iter().map(|(id, at)| (id, latest.saturating_sub(*at)));
        let (unusable, mut intact): (Vec<_>, Vec<_>) = ages.partition(|(id, _)| self.problems.contains_key(*id));
        let mut surplus = Vec::new();
        while keep < intact.len() {
            // Retries can leave several backups in one interval. They must not displace the oldest one.
            let closest = || (1..intact.len() - 1).min_by_key(|at| intact[*at].1.abs_diff(intact[at + 1].1));
            let at =
                if span <= intact[1].1 { 0 } else { closest().expect("a span needs two backups, and there are more") };
            surplus.push(intact.remove(at));
        }
        let oldest = intact[0].1;
        if intact.len() == keep && span <= oldest {
            surplus.extend(unusable.into_iter().filter(|(_, age)| oldest < *age));
        }
        surplus.into_iter().map(|(id, _)| id.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hours of the daily backups that stay. Those with `!` are damaged.
    fn kept(keep: usize, hours: &str) -> String {
        let mut ids: Vec<_> = hours.split(' ').map(str::to_owned).collect();
        let time = |id: &str| id.trim_end_matches('!').parse().expect("an hour");
        let damaged = ids.iter().filter(|id| id.ends_with('!'));
        let history = History {
            scheduled: ids.iter().map(|id| (id.clone(), time(id))).collect(),
            problems: damaged.map(|id| (id.clone(), RepositoryError::Id { id: id.clone() })).collect(),
        };
        let surplus = history.surplus(Retention { keep, every_ms: 24 });
        ids.retain(|id| !surplus.contains(id));
        ids.join(" ")
    }

    #[test]
    fn extra_backups_do_not_displace_old_ones() {
        assert_eq!(kept(3, "0 24 48 72"), "24 48 72");
        assert_eq!(kept(3, "0 24 48 72 73 74 75"), "24 48 75");
        assert_eq!(kept(2, "0 1 2"), "0 2");
        assert_eq!(kept(1, "0 1 2"), "2");
        assert_eq!(kept(3, "0 24 48 500"), "24 48 500");
        assert_eq!(kept(3, "0 24 9000 9024 48"), "0 24 48", "a clock was ahead");
    }

    #[test]
    fn damaged_backups_do_not_count_and_stay_until_the_history_is_complete() {
        assert_eq!(kept(3, "0 24 48! 72"), "0 24 48! 72");
        assert_eq!(kept(1, "0 24! 48!"), "0 24! 48!");
        assert_eq!(kept(1, "0! 24!"), "0! 24!");
        assert_eq!(kept(3, "0! 24 48 49"), "0! 24 48 49");
        assert_eq!(kept(3, "0! 24 48 72"), "24 48 72");
    }
}
