//! Spreads work over time. [`Backoff`] spaces retries, [`TokenBucket`] limits how often something starts, and
//! [`Bandwidth`] limits bytes per second.

mod backoff;
mod bandwidth;
mod bucket;

pub use self::backoff::{Backoff, jittered};
pub use self::bandwidth::Bandwidth;
pub use self::bucket::{RefillRate, TokenBucket};
