//! The current server opens the data of each release, finishes its work, and repeats no recorded step.

use abide_test_compatibility::Release;
use abide_test_compatibility::data::{Source, finish};

async fn finish_all(source: Source) {
    for release in Release::all() {
        finish(&release, source).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn work_in_the_logs_of_killed_nodes_is_finished() {
    finish_all(Source::Logs).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn work_in_the_stores_of_stopped_nodes_is_finished() {
    finish_all(Source::Stores).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn work_in_the_stores_is_finished_after_the_finalization() {
    finish_all(Source::FinalizedStores).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn work_in_snapshots_is_finished() {
    finish_all(Source::Snapshots).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn work_in_a_backup_is_finished() {
    finish_all(Source::Backup).await;
}
