//! Spreads work over time. [`Backoff`] spaces retries, [`TokenBucket`] limits how often something starts, and
//! [`Bandwidth`] limits bytes per second. [`Demand`] tells running work that other work waits.

mod backoff;
mod bandwidth;
mod bucket;
mod place;

pub use self::backoff::{Backoff, jittered};
pub use self::bandwidth::Bandwidth;
pub use self::bucket::{RefillRate, TokenBucket};
pub use self::place::{Demand, LimitedPlace};
