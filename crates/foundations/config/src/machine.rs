//! The resources of a process. Start at [`Machine::detect`].

use std::num::NonZeroUsize;
use std::path::Path;

use rustix::process::{Resource, getrlimit};

use crate::cgroup::available_memory;
use crate::text::ByteCount;

/// The resources from which a node derives its [`crate::Sizing`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Machine {
    /// The number of cores.
    pub cores: usize,
    /// `None` on systems other than Linux.
    pub memory: Option<ByteCount>,
    /// The limit on open files.
    pub open_files: u64,
}

impl Machine {
    /// What this process can use at the moment, within the limits of its container.
    pub fn detect() -> Self {
        Self {
            // The lower of the affinity mask and the quotas of cgroup 1 or 2, including those of parents. Quotas are
            // rounded down.
            cores: std::thread::available_parallelism().map_or(1, NonZeroUsize::get),
            memory: available_memory(Path::new("/")),
            open_files: getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
        }
    }
}

impl Default for Machine {
    /// A machine on which the budgets have the values of [`crate::Config::default`].
    fn default() -> Self {
        Self { cores: 2, memory: None, open_files: 65_536 }
    }
}
