//! Metrics of the log server. Handles are created once.

use std::time::Duration;

use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

const REFUSED: &str = "abide_log_server_refused_total";
const READS: &str = "abide_log_server_reads_total";

/// The counters of one log server.
pub(crate) struct Metrics {
    commit: Histogram,
    commits: Counter,
    commit_bytes: Counter,
    records: Counter,
    batch_records: Histogram,
    pub(crate) rotations: Counter,
    pub(crate) sealed_files: Gauge,
    pub(crate) copied_bytes: Counter,
    pub(crate) flushes: Counter,
    pub(crate) flush_failures: Counter,
    pub(crate) disk_full: Counter,
    pub(crate) overloaded: Counter,
    pub(crate) reads_cached: Counter,
    pub(crate) reads_disk: Counter,
    pub(crate) corrupt: Counter,
    pub(crate) checked_bytes: Counter,
    pub(crate) restored_records: Counter,
    pub(crate) fences: Counter,
    pub(crate) trims: Counter,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        Self {
            commit: histogram!("abide_log_server_commit_seconds"),
            commits: counter!("abide_log_server_commits_total"),
            commit_bytes: counter!("abide_log_server_commit_bytes_total"),
            records: counter!("abide_log_server_records_total"),
            batch_records: histogram!("abide_log_server_commit_records"),
            rotations: counter!("abide_log_server_journal_rotations_total"),
            sealed_files: gauge!("abide_log_server_sealed_files"),
            copied_bytes: counter!("abide_log_server_copied_bytes_total"),
            flushes: counter!("abide_log_server_flushes_total", "outcome" => "done"),
            flush_failures: counter!("abide_log_server_flushes_total", "outcome" => "failed"),
            disk_full: counter!(REFUSED, "reason" => "disk-full"),
            overloaded: counter!(REFUSED, "reason" => "overloaded"),
            reads_cached: counter!(READS, "from" => "memory"),
            reads_disk: counter!(READS, "from" => "disk"),
            corrupt: counter!("abide_log_server_corrupt_records_total"),
            checked_bytes: counter!("abide_log_server_checked_bytes_total"),
            restored_records: counter!("abide_log_server_restored_records_total"),
            fences: counter!("abide_log_server_fences_total"),
            trims: counter!("abide_log_server_trims_total"),
        }
    }

    /// Records one group commit, which is one durable write to the write-ahead log.
    pub(crate) fn committed(&self, took: Duration, bytes: usize, records: usize) {
        self.commit.record(took);
        self.commits.increment(1);
        self.commit_bytes.increment(bytes as u64);
        self.records.increment(records as u64);
        self.batch_records.record(records as f64);
    }
}
