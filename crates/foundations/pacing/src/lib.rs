//! Spreads work over time: [`Backoff`] spaces retries, and [`Bucket`] limits rates.

mod backoff;
mod bucket;

pub use self::backoff::{Backoff, jittered};
pub use self::bucket::{Bucket, Pace};
