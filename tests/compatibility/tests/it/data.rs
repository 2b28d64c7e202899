//! The current server opens the data of each release, finishes its work, and repeats no recorded step.

use abide_test_compatibility::data::{Course, Source, finish};
use abide_test_compatibility::{Release, Shape};

async fn finish_all(shape: Shape, source: Source, course: Course) {
    for release in Release::all() {
        finish(&release, shape, source, course).await;
    }
}

/// Declares one test for each row.
macro_rules! tests {
    ($($name:ident: $shape:ident, $source:ident, $course:ident;)+) => {$(
        #[tokio::test(flavor = "multi_thread")]
        async fn $name() {
            finish_all(Shape::$shape, Source::$source, Course::$course).await;
        }
    )+};
}

tests! {
    work_in_the_logs_of_killed_nodes_is_finished: Split, Logs, Plain;
    work_in_the_stores_of_stopped_nodes_is_finished: Split, Stores, Plain;
    work_in_the_stores_is_finished_after_the_finalization: Split, Stores, Finalized;
    work_in_snapshots_is_finished: Split, Snapshots, Plain;
    work_in_a_backup_is_finished: Split, Backup, Plain;
    undelivered_messages_survive_kills_during_the_first_start: Split, Logs, Killed;

    the_logs_of_one_node_survive_kills_during_the_first_start: Single, Logs, Killed;
    the_stores_of_one_node_survive_kills_during_the_first_start: Single, Stores, Killed;
    the_snapshots_of_one_node_survive_kills_during_the_first_start: Single, Snapshots, Killed;
    a_backup_of_one_node_survives_kills_during_the_first_start: Single, Backup, Killed;

    the_logs_of_three_nodes_survive_kills_during_the_first_start: Replicated, Logs, Killed;
    the_stores_of_three_nodes_survive_kills_during_the_first_start: Replicated, Stores, Killed;
    the_snapshots_of_three_nodes_survive_kills_during_the_first_start: Replicated, Snapshots, Killed;
    a_backup_of_three_nodes_survives_kills_during_the_first_start: Replicated, Backup, Killed;
}
