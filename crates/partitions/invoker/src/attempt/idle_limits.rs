//! How long the streams to each deployment may be idle.
//!
//! Proxies close idle streams without announcing their timeout. It is at least as long as the longest silence before a
//! cut, so handlers that suspend after half of that time stay within it.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_clock::Instant;
use abide_types::DeploymentId;
use parking_lot::RwLock;

/// A stream that ends after a shorter silence was not closed as idle.
pub(crate) const IDLE_MIN: Duration = Duration::from_millis(500);
/// A limit is forgotten after this time, because the cut can have had another cause, such as a restart.
const REMEMBERED: Duration = Duration::from_secs(600);

/// The deployments whose idle streams were cut recently.
#[derive(Default)]
pub(crate) struct IdleLimits(RwLock<BTreeMap<DeploymentId, Cuts>>);

struct Cuts {
    longest_silence: Duration,
    until: Instant,
}

impl IdleLimits {
    /// The silence after which a handler should suspend.
    pub(crate) fn get(&self, deployment: DeploymentId, now: Instant) -> Option<Duration> {
        let all = self.0.read();
        let cuts = all.get(&deployment).filter(|cuts| now < cuts.until)?;
        Some(cuts.longest_silence / 2)
    }

    /// Notes that a stream was cut after `silence`.
    pub(crate) fn on_cut(&self, deployment: DeploymentId, silence: Duration, now: Instant) {
        let mut all = self.0.write();
        all.retain(|_, cuts| now < cuts.until);
        let cuts = all.entry(deployment).or_insert(Cuts { longest_silence: silence, until: now + REMEMBERED });
        cuts.longest_silence = cuts.longest_silence.max(silence);
    }
}
