//! What operators learn when they verify a backup.

mod archive;
mod destinations;

use std::fs::{self, File};
use std::process::Command;

use abide_processor::backup::BackupError;
use abide_rpc::proto::snapshots::backup_progress::Step;
use abide_snapshots::{ClusterId, KnownFiles};
use tokio::sync::mpsc;

pub(super) use self::archive::Archive;
use super::verify::{list, verify};

#[derive(Debug, PartialEq)]
enum Verdict {
    Intact,
    /// With the ID of the backup that the operator should use instead.
    Damaged(Option<String>),
}

async fn check(archive: &Archive, id: &str, known: &KnownFiles) -> Result<Verdict, BackupError> {
    let (progress, mut steps) = mpsc::channel(100);
    let backup = archive.backups.get(Some(id)).await.unwrap();
    let summary = verify(&archive.backups, backup, known, &progress).await?;
    if summary.problem.is_empty() {
        return Ok(Verdict::Intact);
    }
    assert!(summary.problem.contains("is damaged"), "{summary:?}");
    Ok(match std::iter::from_fn(|| steps.try_recv().ok()).last() {
        Some(Step::Intact(other)) => Verdict::Damaged(Some(other.id)),
        _ => Verdict::Damaged(None),
    })
}

/// Adds a backup that `known` has found intact, and whose next check meets damage that its listing does not show.
///
/// A directory lists every write, so the second file changes after the listing. The check meanwhile waits for the first
/// file, which is a named pipe.
async fn add_decaying(archive: &Archive, cluster: &ClusterId, known: &KnownFiles) -> String {
    let id = archive.add_files(cluster, 1, &["", "good"]).await;
    assert_eq!(check(archive, &id, known).await.unwrap(), Verdict::Intact);
    let pipe = archive.file(cluster, "");
    let decaying = archive.file(cluster, "good");
    fs::remove_file(&pipe).unwrap();
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    std::thread::spawn(move || {
        let _writer = File::create(pipe).unwrap();
        fs::write(decaying, "lost").unwrap();
    });
    id
}

#[tokio::test]
async fn a_damaged_backup_is_reported_with_the_nearest_older_intact_one_of_its_cluster() {
    let archive = Archive::new();
    let own = ClusterId::new("test", 1);
    let intact = archive.add(&own, 1).await;
    archive.add_damaged(&own, 2).await;
    archive.add(&ClusterId::new("test", 2), 3).await;
    let damaged = archive.add_damaged(&own, 4).await;
    archive.add(&own, 5).await;

    assert_eq!(check(&archive, &damaged, &KnownFiles::default()).await.unwrap(), Verdict::Damaged(Some(intact)));
}

#[tokio::test]
async fn a_file_that_was_intact_a_moment_ago_is_read_again() {
    let archive = Archive::new();
    let known = KnownFiles::default();
    let id = add_decaying(&archive, &ClusterId::new("test", 1), &known).await;
    assert_eq!(check(&archive, &id, &known).await.unwrap(), Verdict::Damaged(None));
}

#[tokio::test]
async fn a_backup_that_has_decayed_or_has_another_cluster_name_is_no_substitute() {
    let archive = Archive::new();
    let known = KnownFiles::default();
    let own = ClusterId::new("test", 1);
    archive.add(&ClusterId::new("other", 2), 2).await;
    let damaged = archive.add_damaged(&own, 3).await;
    add_decaying(&archive, &own, &known).await;
    assert_eq!(check(&archive, &damaged, &known).await.unwrap(), Verdict::Damaged(None));
}

#[tokio::test]
async fn a_backup_that_cannot_be_read_is_neither_intact_nor_damaged() {
    let archive = Archive::new();
    let own = ClusterId::new("test", 1);
    let id = archive.add(&own, 1).await;
    let folder = archive.file(&own, "1").parent().unwrap().to_owned();
    fs::remove_dir_all(&folder).unwrap();
    fs::write(folder, "not a folder").unwrap();
    check(&archive, &id, &KnownFiles::default()).await.unwrap_err();
}

#[tokio::test]
async fn a_listing_shows_which_backup_lacks_a_file() {
    let archive = Archive::new();
    let own = ClusterId::new("test", 1);
    archive.add(&own, 1).await;
    archive.add(&own, 2).await;
    fs::remove_file(archive.file(&own, "2")).unwrap();
    let all = archive.backups.list().await.unwrap();
    let listed = list(&archive.backups, &all, &KnownFiles::default()).await.unwrap();
    assert_eq!(Vec::from_iter(listed.iter().map(|backup| backup.problem.is_empty())), [true, false]);
}
