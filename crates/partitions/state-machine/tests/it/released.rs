//! A released version never changes its meaning: replicas with different programs apply the same log.
//!
//! `tests/released/VERSION.bin.zst` has logs that end in this version, and `VERSION.txt` has digests of the rows after
//! each of their records. Never change these files. If the test fails, put the new behaviour behind a new version.
#![allow(clippy::needless_update, reason = "commands gain fields")]

mod commands;
mod effects;
mod proposer;
pub mod recorder;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use abide_state_machine::{StateMachine, VERSION};
use abide_types::{Lsn, PartitionId};
use bytes::Bytes;
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::proposer::PARTITIONS;
use crate::harness::MapStore;

const RELEASED: [u32; 9] = [2, 5, 6, 7, 8, 9, 10, 11, 12];
const COMPRESSION_LEVEL: i32 = 12;

/// The logs of several clusters, each in the order of its partitions.
#[derive(prost::Message)]
struct Logs {
    #[prost(message, repeated, tag = "1")]
    logs: Vec<Log>,
}

#[derive(prost::Message)]
struct Log {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    records: Vec<Bytes>,
}

#[test]
fn stored_logs_produce_the_rows_of_their_release() {
    for version in RELEASED {
        let stored = file(version, "bin.zst");
        let pinned = file(version, "txt");
        if std::env::var_os("RECORD_RELEASE").is_some() && !stored.exists() {
            let logs = record(version);
            let compressed = zstd::encode_all(&logs.encode_to_vec()[..], COMPRESSION_LEVEL).unwrap();
            std::fs::write(&stored, compressed).unwrap();
            std::fs::write(&pinned, digests(&logs)).unwrap();
        }
        let stored = std::fs::read(stored).expect("set RECORD_RELEASE=1 to record a new version");
        let stored = zstd::decode_all(&stored[..]).unwrap();
        let found = digests(&Logs::decode(Bytes::from(stored)).unwrap());
        let pinned = std::fs::read_to_string(pinned).unwrap();
        let changed = found.lines().filter(|line| !pinned.contains(line));
        assert!(
            found == pinned,
            "version {version} has changed its meaning; `keys::Table` has the numbers of the tables:\n{:#?}",
            changed.collect::<Vec<_>>()
        );
    }
}

/// The recorder checks the invariants after each record.
#[test]
fn random_commands_keep_the_invariants_across_upgrades() {
    recorder::record(1, &[&RELEASED[..], &[VERSION]].concat());
    recorder::record(2, &[VERSION; 3]);
}

fn file(version: u32, extension: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/released/{version}.{extension}"))
}

/// The logs of two clusters that begin with this version, and of one that is upgraded from each earlier one.
fn record(version: u32) -> Logs {
    let earlier = RELEASED.into_iter().filter(|first| *first < version);
    let clusters = (u64::from(version) << 8..).zip([version; 2].into_iter().chain(earlier));
    let logs = clusters.flat_map(|(seed, first)| recorder::record(seed, &[first, version, version]));
    Logs { logs: logs.map(|records| Log { records }).collect() }
}

/// A line for each log and table. It also covers rows that a later record has changed or deleted.
fn digests(logs: &Logs) -> String {
    let mut lines = String::new();
    for (number, log) in (0..).zip(&logs.logs) {
        let mut machine = StateMachine::new(PartitionId(number % PARTITIONS), PARTITIONS);
        let mut store = MapStore::default();
        let mut tables = BTreeMap::<u8, u64>::new();
        for (lsn, record) in (1..).map(Lsn).zip(&log.records) {
            let batch = StateMachine::decode(lsn, record.clone()).unwrap();
            machine.apply(&mut store, lsn, batch).unwrap();
            for (key, value) in &store.0 {
                let digest = tables.entry(key[0]).or_default();
                *digest = xxh3_64_with_seed(value, xxh3_64_with_seed(key, *digest ^ lsn.0));
            }
        }
        for (table, digest) in tables {
            lines += &format!("log {number} table {table} {digest:016x}\n");
        }
    }
    lines
}
