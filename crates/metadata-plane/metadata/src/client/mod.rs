//! The metadata client, which each node has.
//!
//! [`route`] finds the server that can handle a request, [`operations`] defines the requests,
//! [`join`] registers the start of a node, and [`feed`] updates the cache. Start at [`Metadata`].

mod feed;
mod join;
mod metadata;
mod operations;
mod route;

pub(crate) use self::join::{has_majority_without, join_until_stopped};
pub use self::metadata::Metadata;
pub use self::operations::Joined;
