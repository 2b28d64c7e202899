//! Prometheus metrics of the node.
//!
//! [`catalogue`] names every metric. Counters are incremented where things happen; [`gauges`] are updated on every
//! read. Start at [`recorder::install`].

mod backlogs;
pub mod catalogue;
mod gauges;
pub mod leader_changes;
mod open_failures;
mod partitions;
pub mod recorder;
mod storage;
mod value;
