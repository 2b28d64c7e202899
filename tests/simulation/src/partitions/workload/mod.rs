//! The clients of a cluster. [`clients`] invent [`jobs`] and run them through any node with the [`api`].
//! [`appends`] is a plain load for large clusters, and [`failovers`] times single requests with a fault.
//! [`timed`] measures how long calls take, and [`orders`] is a load of which a recovery may lose a part.

mod api;
pub(super) mod appends;
pub(super) mod checkouts;
pub(super) mod clients;
pub(super) mod failovers;
mod jobs;
pub(super) mod orders;
pub(super) mod renders;
mod repairs;
mod streams;
pub(super) mod timed;
