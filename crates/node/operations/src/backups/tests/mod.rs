//! What operators learn when they verify a backup.

mod archive;

use abide_rpc::proto::snapshots::backup_progress::Step;
use abide_snapshots::{ClusterId, KnownFiles};
use tokio::sync::mpsc;

pub(super) use self::archive::Archive;
use super::verify::verify;

#[tokio::test]
async fn a_damaged_backup_is_reported_with_the_nearest_older_intact_one_of_its_cluster() {
    let archive = Archive::new();
    let own = ClusterId::new("test", 1);
    let intact = archive.add(&own, 1).await;
    archive.add_damaged(&own, 2).await;
    archive.add(&ClusterId::new("test", 2), 3).await;
    let damaged = archive.add_damaged(&own, 4).await;
    archive.add(&own, 5).await;

    let (progress, mut steps) = mpsc::channel(100);
    let backup = archive.backups.get(Some(&damaged)).await.unwrap();
    let summary = verify(&archive.backups, backup, &KnownFiles::default(), &progress).await.unwrap();

    assert!(summary.problem.contains("is damaged"), "{summary:?}");
    let last = std::iter::from_fn(|| steps.try_recv().ok()).last();
    assert!(matches!(&last, Some(Step::Intact(backup)) if backup.id == intact), "{last:?}");
}
