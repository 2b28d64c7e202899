//! Runs one node: starts the configured roles, connects them, and stops them in order.
//!
//! Start at [`Node::run`], then `start` for the order in which the parts start. `state` holds what they share, and
//! `history` what happened in the cluster. The other folders are `listen` (ports), `storage` (data directory),
//! `services` (answers to nodes and operators), `operations` (changes by operators), `status`, `metrics`, `query` and
//! `background`.

mod background;
mod backups;
mod error;
mod history;
mod kubernetes;
mod listen;
mod log_filter;
mod metrics;
mod node;
mod operations;
mod options;
mod peer_calls;
mod query;
mod services;
mod signals;
mod start;
mod state;
mod status;
mod storage;

pub use crate::error::{ExitReason, NodeError};
pub use crate::listen::listeners::SocketError;
pub use crate::listen::ports::{BindError, Port};
pub use crate::log_filter::{ApplyFilter, LogFilter};
pub use crate::metrics::catalogue;
pub use crate::node::Node;
pub use crate::storage::data_dir::DataDirError;
