//! The leader's part in deleting what has expired. The state machine does the deleting, and the leader proposes it.
//!
//! `retention` covers completed invocations, and `state_expiry` the state of objects. `sweep` searches a table for rows
//! that no index lists.

pub(crate) mod retention;
pub(crate) mod state_expiry;
pub(crate) mod sweep;
