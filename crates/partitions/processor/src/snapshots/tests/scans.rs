//! The checks of an export after a slow scan.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::pin::pin;
use std::time::Duration;

use abide_partition_store::Export;
use abide_types::Lsn;

use crate::snapshots::scans::ExportChecks;
use crate::test_node::{Disk, PARTITION, TestNode, pass};

/// Exports `rows` times 50 kB in table files, and lets their scan take two seconds. Passes the checks and the export to `test`.
async fn after_slow_scan(rows: u8, test: impl AsyncFnOnce(&ExportChecks, &Export)) {
    let node = TestNode::new();
    let disk = Disk::new();
    let mut store = disk.store();
    for row in 0..rows {
        (0..20).for_each(|part| store.put(vec![b'a', row, part], vec![row; 2500]));
    }
    store.set_applied(Lsn(1));
    let (_, exporting) = node.context.snapshots.begin_export(&mut store, 1).unwrap();
    let (export, _staged) = exporting.done().await.unwrap();
    let checks = ExportChecks::default();
    let mut slow = pin!(checks.scan(PARTITION, &export));
    assert!(futures::poll!(&mut slow).is_pending());
    pass(Duration::from_secs(2)).await;
    slow.await.unwrap();
    test(&checks, &export).await;
}

fn damage(export: &Export, offset: u64) {
    let table = export.files.iter().find(|name| name.ends_with(".sst")).unwrap();
    let file = File::options().write(true).open(export.dir.join(table)).unwrap();
    assert!(offset < file.metadata().unwrap().len(), "the rows are not compressed");
    file.write_all_at(b"damage", offset).unwrap();
}

#[tokio::test]
async fn damage_near_the_end_of_a_new_file_fails_a_backup_even_in_the_pause_after_a_slow_scan() {
    after_slow_scan(100, async |pausing, export| {
        damage(export, 4_900_000);
        assert!(ExportChecks::default().scan(PARTITION, export).await.is_err());
        assert!(pausing.scan(PARTITION, export).await.is_err());
    })
    .await;
}

#[tokio::test]
async fn a_small_partition_is_read_for_each_backup_even_after_a_slow_scan() {
    after_slow_scan(10, async |checks, export| {
        // The check of new files skips them from now on.
        assert!(export.is_intact());
        damage(export, 400_000);
        assert!(checks.scan(PARTITION, export).await.is_err());
    })
    .await;
}
