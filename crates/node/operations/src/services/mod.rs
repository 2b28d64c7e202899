//! Everything that this node answers on the node port.
//!
//! [`grpc`] lists the services for `abidectl`; [`peer`] answers other nodes. The
//! services decode requests and encode replies.

pub mod admin_operator;
mod changes;
mod cluster;
pub mod grpc;
mod observe;
mod operations;
pub mod peer;
mod recovery;
mod snapshots;
