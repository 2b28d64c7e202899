//! Converts times for messages and commands.

use std::time::Duration;

/// Converts a duration to the milliseconds that messages and commands use.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
