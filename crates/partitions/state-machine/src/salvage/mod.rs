//! Makes the rows of a partition consistent again after some of them were lost.
//!
//! This is the last resort when the only copy of a partition is damaged. A lost row affects only what it belongs to:
//!
//! - A state entry that lacks a part is deleted.
//! - An unfinished invocation that lacks a part of its journal fails, so that its caller gets an answer and its key is
//!   released.
//! - A completed invocation loses its journal or its result, and keeps its idempotency key.
//! - A stream that lacks an append is deleted, because its readers must not miss one.
//! - Indexes, locks, timers and counts are computed again from the rows that remain, so their loss costs nothing.
//!
//! A salvage runs on one replica, outside of the log. The other replicas have to copy the result. Start at [`salvage`].

mod invocations;
mod loss;
mod pieces;
mod repair;
mod rows;

pub use loss::{Loss, LossKind};
pub use repair::{Salvage, salvage};
