//! Learns how long the streams to each deployment may be idle.
//!
//! Proxies close idle streams without announcing their timeout. This module calls that a *cut*, and takes the longest
//! silence before a cut as an estimate of the timeout. Handlers are then asked to suspend after half of that time. For
//! example, after a cut at 60 seconds, a silent handler suspends after 30 seconds.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_clock::Instant;
use abide_types::DeploymentId;
use parking_lot::RwLock;

/// The shortest silence that can cause a cut. A stream that ends sooner was not closed for being idle.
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
    /// The silence after which a handler at `deployment` should suspend. `None` if no stream was cut recently.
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
