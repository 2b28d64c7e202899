//! Memory, CPU time, threads and files of this process. Available on Linux only.

use std::fs;

use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

/// The resources that the process uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) resident_bytes: u64,
    pub(crate) virtual_bytes: u64,
    pub(crate) cpu_ms: u64,
    pub(crate) threads: u64,
    pub(crate) open_files: u64,
    pub(crate) open_files_max: u64,
}

impl Process {
    /// `None` without `/proc`.
    pub(crate) fn read() -> Option<Self> {
        let stat = Stat::from_file("/proc/self/stat").ok()?;
        let open = fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
        Some(Self {
            resident_bytes: stat.rss * page_size() as u64,
            virtual_bytes: stat.vsize,
            threads: stat.num_threads.unsigned_abs(),
            cpu_ms: (stat.utime + stat.stime) * 1000 / clock_ticks_per_second(),
            // Listing the directory opens one more.
            open_files: (open as u64).saturating_sub(1),
            open_files_max: getrlimit(Resource::Nofile).current.unwrap_or(0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_has_memory_and_threads() {
        let process = Process::read();
        assert!(process.is_some_and(|process| process.resident_bytes > 0 && process.threads > 0));
    }
}
