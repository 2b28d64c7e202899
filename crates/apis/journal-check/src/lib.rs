//! The rules of a check, which tells whether other code can continue an invocation. Nodes apply them to deployments,
//! and `abide` to builds on the user's machine. Each of them sends the requests itself.
//!
//! [`verdict_without_replay`] settles the journals that need no request. The others pass a [`FirstReplay`] on their way
//! to the code. [`result_of`] judges the verdict by the [`Facts`] of the invocation, and [`Doubts`] collects what no
//! replay can see.

mod doubts;
mod facts;
mod first_replay;
mod rescue;
mod rules;

pub use doubts::{Doubts, UNSEEN_EDITS, doubts_of};
pub use facts::{Facts, HandlerType};
pub use first_replay::FirstReplay;
pub use rescue::rescue_advice;
pub use rules::{Escape, OfferedHandler, TIMED_OUT, TIMEOUT, result_of, verdict_without_replay};

#[cfg(test)]
mod tests;
