//! Turns off transparent huge pages on Linux nodes with little memory.
//!
//! With them, small calls need less CPU. But the allocator then holds pages of 2 MiB that are mostly unused, which no budget counts.

use std::path::Path;

use abide_config::{ByteCount, Config, available_memory};

/// With this much memory, the budgets leave room for huge pages.
const MEMORY_MIN: ByteCount = ByteCount::mib(1024);

/// Call it early, because it does not split existing pages.
pub(crate) fn fit(config: &Config) {
    let memory = (config.memory_limit).or_else(|| available_memory(Path::new("/")));
    if memory.is_some_and(|memory| memory < MEMORY_MIN)
        && let Err(error) = rustix::thread::disable_transparent_huge_pages(true)
    {
        tracing::warn!(%error, "cannot turn off huge pages; the node can exceed its memory limit");
    }
}
