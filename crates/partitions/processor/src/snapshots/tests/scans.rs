//! The checks of an export that is too large for one read.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::pin::pin;
use std::time::Duration;

use abide_types::Lsn;

use crate::snapshots::scans::ExportChecks;
use crate::test_node::{Disk, PARTITION, TestNode, pass};

#[tokio::test]
async fn damage_near_the_end_fails_a_backup_even_in_the_pause_after_a_slow_scan() {
    let node = TestNode::new();
    let disk = Disk::new();
    let mut store = disk.store();
    for row in 0..100_u8 {
        store.put(vec![b'a', row], vec![row; 50_000]);
    }
    store.set_applied(Lsn(1));
    let (_, exporting) = node.context.snapshots.begin_export(&mut store, 1).unwrap();
    let (export, _staged) = exporting.done().await.unwrap();
    let pausing = ExportChecks::default();
    let mut slow = pin!(pausing.scan(PARTITION, &export));
    assert!(futures::poll!(&mut slow).is_pending());
    pass(Duration::from_secs(2)).await;
    slow.await.unwrap();

    let table = export.files.iter().find(|name| name.ends_with(".sst")).unwrap();
    File::options().write(true).open(export.dir.join(table)).unwrap().write_all_at(b"damage", 4_900_000).unwrap();
    assert!(ExportChecks::default().scan(PARTITION, &export).await.is_err());
    assert!(pausing.scan(PARTITION, &export).await.is_err());
}
