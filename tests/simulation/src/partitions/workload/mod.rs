//! The clients of a cluster. [`clients`] invent [`jobs`] and run them through any node with the [`api`].
//! [`appends`] is a plain load for large clusters.

mod api;
pub(super) mod appends;
pub(super) mod clients;
mod jobs;
mod streams;
