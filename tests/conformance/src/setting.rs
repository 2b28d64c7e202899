//! Configurations of the cluster under test.

use std::fmt;

use abide_test_cluster::Options;
use clap::ValueEnum;

/// A configuration of the cluster. Services must behave the same in all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Setting {
    /// One node with the default configuration.
    Default,
    /// Three nodes.
    ThreeNodes,
    /// A waiting handler is suspended at once, so that every step is replayed.
    AlwaysSuspending,
    /// Three nodes, and waiting handlers are suspended at once.
    ThreeNodesAlwaysSuspending,
    /// One partition on one thread, so that everything shares one queue.
    SinglePartition,
    /// State is read key by key.
    LazyState,
    /// State is read key by key, and every read suspends.
    LazyStateAlwaysSuspending,
    /// Keeps only one timer in memory.
    TinyTimers,
}

impl Setting {
    /// The number of nodes.
    pub fn nodes(self) -> usize {
        match self {
            Setting::ThreeNodes | Setting::ThreeNodesAlwaysSuspending => 3,
            _ => 1,
        }
    }

    /// Whether waiting handlers are suspended at once.
    pub fn always_suspends(self) -> bool {
        matches!(
            self,
            Setting::AlwaysSuspending | Setting::ThreeNodesAlwaysSuspending | Setting::LazyStateAlwaysSuspending
        )
    }

    /// Whether state is loaded on demand.
    pub fn is_lazy(self) -> bool {
        matches!(self, Setting::LazyState | Setting::LazyStateAlwaysSuspending)
    }

    pub(crate) fn options(self) -> Options {
        // Short intervals, because the retried attempts fail on purpose.
        let mut config = String::from(
            "default-retry-policy.initial-interval = \"50ms\"\n\
             default-retry-policy.max-interval = \"1s\"\n\
             worker.cleanup-interval = \"1s\"\n",
        );
        let mut options = Options::small();
        if self == Setting::SinglePartition {
            options.partitions = Some(1);
            config += "default-thread-pool-size = 1\n";
        }
        if self.always_suspends() {
            config += "worker.invoker.inactivity-timeout = \"0s\"\n";
        }
        if self.is_lazy() {
            config += "worker.invoker.disable-eager-state = true\n";
        }
        if self == Setting::TinyTimers {
            config += "worker.num-timers-in-memory-limit = 1\n";
        }
        Options { config, ..options }
    }
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().expect("no variant is skipped");
        f.pad(value.get_name())
    }
}
