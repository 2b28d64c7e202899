//! Runs one node: starts the configured roles, connects them, and stops them in order.
//!
//! Start at [`Node::run`], then `start` for the order in which the parts start. `options` turns the configuration into
//! their options. The folders are `listen` (ports), `storage` (data directory), `query` and `background`.

mod background;
mod error;
mod listen;
mod node;
mod options;
mod query;
mod reload;
mod signals;
mod start;
mod storage;

pub use crate::error::{ExitReason, NodeError};
pub use crate::listen::listeners::SocketError;
pub use crate::node::Node;
pub use crate::reload::LoadConfig;
pub use crate::storage::data_dir::DataDirError;
pub use crate::storage::node_name::{AmbiguousName, name_from_data, stored_names};
pub use abide_node_status::log_filter::{ApplyFilter, LogFilter};
pub use abide_node_status::machine::sizing;
pub use abide_node_status::metrics::catalogue;
pub use abide_node_status::ports::{BindError, Port};
