//! Spreads work over time: [`Backoff`] spaces retries, [`TokenBucket`] limits rates of starts, and [`Bandwidth`] those of
//! bytes.

mod backoff;
mod bandwidth;
mod bucket;

pub use self::backoff::{Backoff, jittered};
pub use self::bandwidth::Bandwidth;
pub use self::bucket::{RefillRate, TokenBucket};
