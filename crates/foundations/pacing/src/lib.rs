//! Spreads work over time: [`Backoff`] spaces retries, [`Bucket`] limits rates, and [`batching()`] lets work gather.

mod backoff;
mod batching;
mod bucket;

pub use self::backoff::{Backoff, jittered};
pub use self::batching::{Batching, batching};
pub use self::bucket::{Bucket, Pace};
