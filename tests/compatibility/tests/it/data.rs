//! The current server opens the data of each release, finishes its work, and repeats no recorded step.

use abide_test_compatibility::Release;
use abide_test_compatibility::data::{Course, Source, finish};

async fn finish_all(source: Source, course: Course) {
    for release in Release::all() {
        finish(&release, source, course).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn work_in_the_logs_of_killed_nodes_is_finished() {
    finish_all(Source::Logs, Course::Plain).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn work_in_the_logs_survives_kills_during_the_first_start() {
    finish_all(Source::Logs, Course::Killed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn work_in_the_logs_is_finished_by_three_replicas() {
    finish_all(Source::Logs, Course::Replicated).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn work_in_the_stores_of_stopped_nodes_is_finished() {
    finish_all(Source::Stores, Course::Plain).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn work_in_the_stores_is_finished_after_the_finalization() {
    finish_all(Source::Stores, Course::Finalized).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn work_in_the_stores_survives_kills_during_the_first_start() {
    finish_all(Source::Stores, Course::Killed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn work_in_snapshots_is_finished() {
    finish_all(Source::Snapshots, Course::Plain).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn work_in_snapshots_survives_kills_during_the_first_start() {
    finish_all(Source::Snapshots, Course::Killed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn work_in_snapshots_is_finished_by_three_replicas() {
    finish_all(Source::Snapshots, Course::Replicated).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn work_in_a_backup_is_finished() {
    finish_all(Source::Backup, Course::Plain).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn work_in_a_backup_survives_kills_after_the_restore() {
    finish_all(Source::Backup, Course::Killed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn work_in_a_backup_is_finished_by_three_replicas() {
    finish_all(Source::Backup, Course::Replicated).await;
}
