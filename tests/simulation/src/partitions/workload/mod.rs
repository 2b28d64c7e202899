//! The clients of a cluster. [`clients`] invent [`jobs`] and run them through any node with the [`api`].

mod api;
pub(super) mod clients;
mod jobs;
