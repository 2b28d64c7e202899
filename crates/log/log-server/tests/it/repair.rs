//! Damaged records are found without a reader, and restored from other replicas.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use abide_log::ReadOutcome;
use abide_log_server::LogServer;
use abide_types::PartitionId;

use crate::space::{KIB, append, read, wait_until};
use crate::three::{Cluster, LOG};

/// Ten of them fill a write-ahead log file.
const RECORD_BYTES: u64 = 100 * KIB;
const RECORDS: u64 = 25;

fn payload(lsn: u64) -> Vec<u8> {
    vec![lsn as u8; RECORD_BYTES as usize]
}

/// Three nodes with 25 records: two full files, and five records in the current one. Without `seals`, the records of
/// the full files are in the database.
async fn filled(seals: bool) -> Cluster {
    let mut cluster = Cluster::new();
    for node in (1..=3).filter(|_| seals) {
        cluster.server(node).use_current_format();
        fill_first_files(cluster.server(node));
    }
    cluster.store(1, (1..=RECORDS).map(payload)).await;
    for node in 1..=3 {
        restart(&mut cluster, node).await;
    }
    cluster
}

/// Makes the next large record begin a file. A server leaves its first, unsalted file as soon as another one is ready,
/// so the number of records in that file would depend on the speed of the disk.
fn fill_first_files(server: &LogServer) {
    for (lsn, bytes, trimmed) in [(1, 1000 * KIB, 0), (2, 1000 * KIB, 0), (3, 8, 4)] {
        append(server, PartitionId(9), lsn, bytes, trimmed);
    }
}

async fn restart(cluster: &mut Cluster, node: u32) {
    cluster.kill(node).await;
    cluster.start(node);
}

/// The file of a node that contains a record, and a position within that record.
fn find(cluster: &Cluster, node: u32, lsn: u64) -> (PathBuf, u64) {
    let files = fs::read_dir(cluster.path(node).join("journal")).unwrap();
    let mut found = files.filter_map(|file| {
        let path = file.unwrap().path();
        let content = fs::read(&path).ok()?;
        let block = content.chunks(4096).position(|block| *block == [lsn as u8; 4096])?;
        Some((path, block as u64 * 4096))
    });
    found.next().expect("a write-ahead log file has the record")
}

fn open(path: &Path) -> fs::File {
    fs::File::options().write(true).open(path).unwrap()
}

/// Changes one byte of a record. Returns its file.
fn damage(cluster: &Cluster, node: u32, lsn: u64) -> PathBuf {
    let (path, at) = find(cluster, node, lsn);
    open(&path).write_all_at(&[0xff], at).unwrap();
    path
}

/// The records that a node cannot return. Compares the others with what was stored.
fn unreadable(cluster: &Cluster, node: u32) -> Vec<u64> {
    let mut lsn = 1;
    let mut found = Vec::new();
    while lsn <= RECORDS {
        let ReadOutcome::Records { records, .. } = read(cluster.server(node), LOG, lsn..RECORDS + 1) else {
            found.push(lsn);
            lsn += 1;
            continue;
        };
        assert!(!records.is_empty(), "node {node} lacks record {lsn}");
        for record in records {
            assert!(*record.payload() == payload(lsn), "record {lsn} differs");
            lsn += 1;
        }
    }
    found
}

/// The damaged and the restored records in the status of a node.
fn status(cluster: &Cluster, node: u32) -> (u64, u64) {
    let status = cluster.server(node).log_status(LOG);
    (status.damaged_records, status.restored_records)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_file_and_a_shortened_one_are_restored_at_the_next_look() {
    let mut cluster = filled(true).await;
    fs::remove_file(find(&cluster, 3, 1).0).unwrap();
    let (shortened, at) = find(&cluster, 3, 18);
    open(&shortened).set_len(at).unwrap();
    cluster.scrubber(3).look().await;
    assert_eq!(status(&cluster, 3), (0, 13));
    wait_until(|| !shortened.exists());
    restart(&mut cluster, 3).await;
    assert_eq!(unreadable(&cluster, 3), [0; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_that_nothing_reads_is_shown_until_another_replica_returns() {
    let mut cluster = filled(true).await;
    let file = damage(&cluster, 3, 14);
    cluster.kill(1).await;
    cluster.kill(2).await;
    let mut scrubber = cluster.scrubber(3);
    scrubber.check_all().await;
    assert_eq!(status(&cluster, 3), (1, 0));
    assert_eq!(unreadable(&cluster, 3), [14]);
    assert!(file.exists(), "the file has the last copy of other records");

    cluster.start(2);
    scrubber.look().await;
    assert_eq!(status(&cluster, 3), (0, 1));
    wait_until(|| !file.exists());
    assert_eq!(unreadable(&cluster, 3), [0; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_is_damaged_everywhere_costs_no_other_record() {
    let mut cluster = filled(true).await;
    for node in 1..=3 {
        damage(&cluster, node, 4);
    }
    damage(&cluster, 3, 5);
    damage(&cluster, 3, 8);
    assert_eq!(unreadable(&cluster, 3), [4, 5, 8]);
    // The failed reads lead to the file.
    cluster.scrubber(3).look().await;
    assert_eq!(status(&cluster, 3), (1, 2));
    restart(&mut cluster, 3).await;
    assert_eq!(unreadable(&cluster, 3), [4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_in_the_current_file_does_not_prevent_the_next_start() {
    let mut cluster = filled(true).await;
    damage(&cluster, 3, 22);
    cluster.scrubber(3).check_all().await;
    assert_eq!(status(&cluster, 3), (0, 1));
    restart(&mut cluster, 3).await;
    assert_eq!(unreadable(&cluster, 3), [0; 0]);
}

/// Changes a row in the database of a node. `suffix` follows the key of the record.
async fn damage_row(cluster: &mut Cluster, node: u32, lsn: u64, suffix: &[u8]) {
    cluster.kill(node).await;
    let database = rocksdb::DB::open_default(cluster.path(node).join("db")).unwrap();
    let log = LOG.0.to_be_bytes();
    let epoch = 1_u64.to_be_bytes();
    let key = [&[6][..], &log, &epoch, &lsn.to_be_bytes(), suffix].concat();
    let mut value = database.get(&key).unwrap().unwrap();
    value[5] ^= 1;
    database.put(key, value).unwrap();
    database.flush().unwrap();
    drop(database);
    cluster.start(node);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_index_and_a_damaged_row_are_restored() {
    for (seals, suffix, restored) in [(true, &[0][..], 10), (false, &[], 1)] {
        let mut cluster = filled(seals).await;
        damage_row(&mut cluster, 3, 10, suffix).await;
        cluster.scrubber(3).check_all().await;
        assert_eq!(status(&cluster, 3), (0, restored));
        restart(&mut cluster, 3).await;
        assert_eq!(unreadable(&cluster, 3), [0; 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_reads_at_most_four_mebibytes_a_second() {
    let cluster = filled(true).await;
    let begun = std::time::Instant::now();
    cluster.scrubber(3).check_all().await;
    let least = (RECORDS * RECORD_BYTES) as f64 / f64::from(4 << 20);
    assert!(least <= begun.elapsed().as_secs_f64());
    assert_eq!(status(&cluster, 3), (0, 0));
}
