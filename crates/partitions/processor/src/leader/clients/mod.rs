//! Handles the requests of clients and operators.
//!
//! Start at [`requests`], which turns a request into a command. [`replies`] answers the client when that command is
//! applied. `queries` and [`status_index`] answer from what the leader knows, and `troubles` is a part of that index.
//! [`waiters`] holds the clients that wait for a result, and [`results`] sends it. `redeploy` resumes and restarts
//! invocations.

mod queries;
mod redeploy;
pub(super) mod replies;
pub(super) mod requests;
pub(super) mod results;
pub(super) mod status_index;
mod troubles;
pub(super) mod waiters;
