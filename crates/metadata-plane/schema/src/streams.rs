//! The settings for the streams of a service.
//!
//! Only operators change them, so they continue to apply when the service is registered again.

use std::time::Duration;

/// Whether a service has streams, and their limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamSettings {
    /// Whether the service has streams. They are off by default, because an upgrade would otherwise let every caller
    /// store data.
    pub enabled: bool,
    /// The time after the last use at which a stream without an expiry of its own is deleted. Zero: never.
    pub retention: Duration,
    /// The maximum size of one stream in bytes. Zero: unlimited.
    pub size_max: u64,
}

impl Default for StreamSettings {
    fn default() -> Self {
        Self { enabled: false, retention: Duration::from_hours(24), size_max: 64 << 20 }
    }
}
