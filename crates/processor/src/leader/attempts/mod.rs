//! Runs the attempts of invocations.
//!
//! [`invoked`] knows which invocations wait, run or back off; start there. [`start`] passes the ready ones to the invoker, and
//! [`effects`] proposes what they do and decides about retries.

mod eager_state;
pub(super) mod effects;
pub(super) mod invoked;
pub(super) mod spans;
pub(super) mod start;
mod state_reads;
