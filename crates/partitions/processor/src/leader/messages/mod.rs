//! Delivers each message between two partitions exactly once.
//!
//! The [`outbox`] of the sender repeats a message until [`inbound`] at the receiver acknowledges that it is stored.
//! Neither side skips a message whose [`encoding`] it cannot read.

mod encoding;
pub(super) mod inbound;
pub(super) mod outbox;
