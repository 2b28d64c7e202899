//! Time, as in `tokio::time`, and [`random`] numbers. The simulation can replace both.
//!
//! Code that is simulated uses [`now`], [`sleep`] and [`timeout`] instead of tokio's functions. They
//! follow the simulated clock on threads that have one (see [`simulated`]) and tokio's clock on all
//! others. Tokio's own paused clock would have to be compiled into the server.
//!
//! [`time_of_day`] is the time that the nodes of the cluster agree on (see [`agreement`]).

pub mod agreement;
mod decision;
pub mod random;
pub mod simulated;
mod timing;

use std::time::SystemTime;

pub use tokio::time::Instant;

pub use self::timing::{Elapsed, Sleep, Timeout, now, sleep, sleep_until, system_time, timeout, timeout_at};

/// The time of day, which can jump. On a node whose clock is wrong, it is that of the other nodes.
pub fn time_of_day() -> SystemTime {
    agreement::times().current
}

/// The time of day, and the time by which things expire. That one is earlier while the clock is in doubt.
pub fn times() -> agreement::Times {
    agreement::times()
}
