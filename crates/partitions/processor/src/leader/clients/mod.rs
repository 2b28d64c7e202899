//! Handles the requests of clients and operators.
//!
//! Start at [`requests`]: it turns a request into a command, and [`replies`] answers when that is applied. `queries`
//! and [`status_index`] answer from what the leader knows; `troubles` is a part of that index. [`waiters`] holds the
//! clients that wait for a result.

mod queries;
mod redeploy;
pub(super) mod replies;
pub(super) mod requests;
pub(super) mod results;
pub(super) mod status_index;
mod troubles;
pub(super) mod waiters;
