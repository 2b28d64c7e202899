//! Configurations of the cluster under test.

use std::fmt;

use abide_test_cluster::Options;

/// A configuration of the cluster. Services must behave the same in all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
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
    /// All settings.
    pub const ALL: [Setting; 8] = [
        Setting::Default,
        Setting::ThreeNodes,
        Setting::AlwaysSuspending,
        Setting::ThreeNodesAlwaysSuspending,
        Setting::SinglePartition,
        Setting::LazyState,
        Setting::LazyStateAlwaysSuspending,
        Setting::TinyTimers,
    ];

    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Setting::Default => "default",
            Setting::ThreeNodes => "three-nodes",
            Setting::AlwaysSuspending => "always-suspending",
            Setting::ThreeNodesAlwaysSuspending => "three-nodes-always-suspending",
            Setting::SinglePartition => "single-partition",
            Setting::LazyState => "lazy-state",
            Setting::LazyStateAlwaysSuspending => "lazy-state-always-suspending",
            Setting::TinyTimers => "tiny-timers",
        }
    }

    /// The setting with this name.
    pub fn named(name: &str) -> Option<Setting> {
        Setting::ALL
            .into_iter()
            .find(|setting| setting.name() == name)
    }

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
            Setting::AlwaysSuspending
                | Setting::ThreeNodesAlwaysSuspending
                | Setting::LazyStateAlwaysSuspending
        )
    }

    /// Whether state is loaded on demand.
    pub fn is_lazy(self) -> bool {
        matches!(
            self,
            Setting::LazyState | Setting::LazyStateAlwaysSuspending
        )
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
        f.pad(self.name())
    }
}
