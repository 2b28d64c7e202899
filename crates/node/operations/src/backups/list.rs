//! Keeps the list of the cluster's own backups in the metadata. [`OwnBackups`] says why. Start at [`record`].

use abide_metadata::{Document, Metadata, Txn, View};
use abide_node_status::backup_schedule::Schedule;
use abide_processor::backup::{addresses, recoveries};
use abide_snapshots::{Ancestry, Author, Backups, Census, ClusterId, KnownBackups, OwnBackups};
use abide_types::{Timestamp, error_chain};
use serde::{Deserialize, Serialize};

use crate::commit;
use crate::error::OperationError;

/// The metadata document.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct List {
    #[serde(skip)]
    version: u64,
    #[serde(flatten)]
    pub(crate) own: OwnBackups,
}

impl Document for List {
    const KEY: &'static str = "own-backups";

    fn version(&self) -> u64 {
        self.version
    }

    fn set_version(&mut self, version: u64) {
        self.version = version;
    }
}

impl List {
    fn of(view: &View) -> Self {
        view.raw(Self::KEY).and_then(|stored| Self::from_versioned(stored).ok()).unwrap_or_default()
    }
}

/// A backup, or a run of the schedule, that the metadata lists.
pub(crate) struct Recorded {
    pub(crate) known: KnownBackups,
    pub(crate) ancestry: Ancestry,
    pub(crate) census: Census,
}

/// Adds `id` to the list. Call it before anything with that ID is written to `backups`, which are at `url`.
pub(crate) async fn record(metadata: &Metadata, backups: &Backups, url: &str, id: &str) -> Result<Recorded, String> {
    let unlisted = |error| format!("cannot list the backups: {}", error_chain(&error));
    let unrecorded = |error: OperationError| format!("cannot record the backup: {}", error_chain(&error));
    for _ in 0..commit::MAX_ATTEMPTS {
        let ids = backups.ids().await.map_err(unlisted)?;
        let schedule: Schedule = commit::load(metadata).await.map_err(unrecorded)?;
        let mut list: List = commit::load(metadata).await.map_err(unrecorded)?;
        let view = metadata.view();
        let author = author(&view).ok_or("the node is starting")?;
        schedule.adopt(&mut list.own, url, now());
        list.own.note_recoveries(former_fingerprints(&view), now().0);
        let census = Census::take(backups, &ids, &list.own.at(url, author.clone())).await.map_err(unlisted)?;
        let ancestry = list.own.add(id, url, &author, &census);
        if commit::commit(metadata, Txn::new().replace(&list)).await.map_err(unrecorded)? {
            return Ok(Recorded { known: list.own.at(url, author), ancestry, census });
        }
    }
    Err(unrecorded(OperationError::Contended))
}

/// Notes the time of a new recovery. A later backup with the former fingerprint shows that its cluster still runs.
/// Returns the number of recoveries that are known to have a time.
pub(super) async fn note_recoveries(metadata: &Metadata, view: &View) -> usize {
    let former = former_fingerprints(view);
    let note = |list: &mut List| Ok(list.own.note_recoveries(former, now().0));
    commit::change(metadata, note).await.map_or(0, |()| former.len())
}

/// What `view` says about the backups at `url`. Returns `None` while the node is starting.
pub(crate) fn known(view: &View, url: &str) -> Option<KnownBackups> {
    let mut own = List::of(view).own;
    Schedule::of(view).unwrap_or_default().adopt(&mut own, url, now());
    Some(own.at(url, author(view)?))
}

fn author(view: &View) -> Option<Author> {
    let cluster = view.cluster.as_ref()?;
    Some(Author {
        cluster: ClusterId::new(&cluster.name, cluster.fingerprint),
        recoveries: recoveries(view),
        addresses: addresses(view).into_iter().collect(),
    })
}

pub(super) fn former_fingerprints(view: &View) -> &[String] {
    view.cluster.as_ref().map_or(&[], |cluster| &cluster.former_fingerprints)
}

fn now() -> Timestamp {
    Timestamp::from_system(abide_clock::time_of_day())
}
