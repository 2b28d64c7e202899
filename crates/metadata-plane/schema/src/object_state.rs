//! Limits for the state of virtual objects.
//!
//! Only operators set them, so they continue to apply when the service is registered again.

use std::time::Duration;

use abide_types::Timestamp;

/// The limits for the state of each object of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StateLimits {
    /// When unused state is deleted. `None`: never.
    pub expiry: Option<StateExpiry>,
    /// The maximum size of all entries of an object in bytes, with their names.
    pub size_max: Option<u64>,
}

/// When the state of an unused object is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateExpiry {
    /// How long after the last use of an object its state is deleted.
    pub after: Duration,
    /// When the expiry was enabled. Earlier uses are not recorded, so they count as uses at this time.
    pub since: Timestamp,
}

impl StateExpiry {
    /// The cut-off for expiry at `now`: objects that were last used at this time or before have expired. `None` if the
    /// expiry was enabled so recently that no object can have expired.
    pub fn used_before(&self, now: Timestamp) -> Option<Timestamp> {
        let after = u64::try_from(self.after.as_millis()).unwrap_or(u64::MAX);
        let limit = Timestamp(now.0.checked_sub(after)?);
        (self.since <= limit).then_some(limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_expires_before_the_expiry_was_enabled_for_long_enough() {
        let expiry = StateExpiry { after: Duration::from_millis(100), since: Timestamp(1_000) };
        let limits = [50, 1_000, 1_099, 1_100, 5_000].map(|now| expiry.used_before(Timestamp(now)));
        assert_eq!(limits, [None, None, None, Some(Timestamp(1_000)), Some(Timestamp(4_900))]);
    }
}
