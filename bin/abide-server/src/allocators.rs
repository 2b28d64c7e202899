//! Makes the allocators of a Linux node with little memory hold less unused memory, which no budget counts.
//!
//! That costs CPU, so larger nodes keep the defaults. Start at [`fit`].

use std::env;
use std::path::Path;

use abide_config::{ByteCount, Config};

use crate::restart::restart;

/// With this much memory, the budgets leave room for the defaults.
const MEMORY_MIN: ByteCount = ByteCount::mib(1024);
const PURGE_DELAY: &str = "MIMALLOC_PURGE_DELAY";
/// Allocators read these only when a program starts.
const VARIABLES: [(&str, &str); 2] = [
    // In milliseconds. Large requests free a lot of memory within the default of a second.
    (PURGE_DELAY, "10"),
    // RocksDB allocates with glibc, which otherwise keeps free memory for each thread.
    ("MALLOC_ARENA_MAX", "2"),
];

/// Can restart the program, so call it before anything is logged. `file` is the source of `config`.
pub(crate) fn fit(config: &Config, file: Option<&Path>) {
    if config.memory().is_none_or(|memory| memory >= MEMORY_MIN) {
        return;
    }
    // Most of a huge page would be unused. The setting survives the restart.
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::warn!(%error, "cannot turn off huge pages; allow the system call prctl, \
            or the node can exceed its memory limit");
    }
    // The other variable cannot tell whether this is the restart: glibc hides it from programs with capabilities.
    if env::var_os(PURGE_DELAY).is_some() {
        return;
    }
    let mut missing = VARIABLES.to_vec();
    missing.retain(|(name, _)| env::var_os(name).is_none());
    let reason = if file.is_none_or(Path::is_file) {
        restart(&missing).to_string()
    } else {
        "the configuration is not a regular file".to_owned()
    };
    tracing::warn!(
        reason,
        ?missing,
        "cannot set environment variables for the allocators; set them, or the node can exceed its memory limit"
    );
}
