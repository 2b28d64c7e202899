//! Runs the attempts of invocations.
//!
//! [`invoked`] knows which invocations wait, run or back off; start there. [`start`] passes the ready ones to the invoker, and
//! [`effects`] proposes what they do and decides about retries.
//!
//! | module | what it limits |
//! | --- | --- |
//! | [`backlog`] | the memory of invocations that wait |
//! | [`handlers`] | the share of each handler in starts and retries |
//! | [`pacing`] | the attempts that start while the partition is at its capacity |

mod backlog;
pub(super) mod counts;
mod eager_state;
pub(super) mod effects;
mod failures;
mod handlers;
pub(super) mod invoked;
mod pacing;
pub(super) mod running;
pub(super) mod spans;
pub(super) mod start;
mod state_reads;
