//! What the parts of a node share, and what the node reports to operators and load balancers.
//!
//! [`state`] holds the parts. [`node`] describes this node, [`cluster`] combines the descriptions of all nodes,
//! [`survival`] says which failures the cluster survives, and `problems` explains what is wrong. [`health`],
//! [`metrics`] and [`observer`] serve the results.

pub mod address_change;
pub mod admission;
pub mod backup_schedule;
pub mod cluster;
mod credentials;
pub mod document_refresh;
pub mod failures;
pub mod files;
pub mod health;
pub mod history;
pub mod joining;
pub mod load;
pub mod log_filter;
pub mod logs;
pub mod machine;
pub mod metrics;
mod moves;
pub mod node;
pub mod node_order;
pub mod observer;
pub mod outline;
pub mod peer_calls;
pub mod peers;
pub mod ports;
pub mod problem_log;
mod problems;
mod process;
mod ready;
pub mod replicas;
pub mod state;
pub mod survival;
pub mod upgrade;
