//! Runs the attempts of invocations. The crate `scheduler` decides when.
//!
//! Start at [`invoked`], which tracks the attempts of each invocation and tells the scheduler about them. [`start`]
//! passes the invocations that the scheduler chooses to the invoker. [`effects`] proposes what attempts do, and decides
//! about retries. [`grants`] carries the messages between the scheduler and the keeper. [`orphans`] passes running
//! attempts from one leader to the next.

pub(super) mod active;
mod answers;
pub(super) mod counts;
mod eager_state;
pub(super) mod effects;
pub(super) mod entries;
mod failures;
pub(super) mod grants;
pub(super) mod invoked;
mod lazy;
mod lost_headers;
pub(super) mod orphans;
pub(crate) mod runners;
mod sharing;
pub(super) mod slots;
pub(super) mod spans;
pub(super) mod start;
mod state_reads;
