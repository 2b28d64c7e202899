//! SQL queries over partitions, registered services and the status of the cluster.
//!
//! [`QueryEngine`] runs a query and returns JSON or Arrow. Tables over partitions ([`tables`]) read
//! pages of rows from the leaders through a [`PartitionClient`], limited to the key ranges that
//! match the filters ([`lookup`]).
//!
//! [`PartitionClient`]: abide_partition_client::PartitionClient
//!
//! **Invariant:** queries are read-only, and the public interface has no types of the SQL engine.

mod bounds;
mod column;
mod counts;
mod engine;
mod error;
mod filters;
mod first;
mod functions;
mod guard;
mod indexes;
mod joins;
mod journals;
mod json;
mod local;
mod lookup;
mod output;
mod patterns;
mod provider;
mod ranked;
mod reader;
mod requests;
mod row_expr;
mod size;
mod sorts;
mod source;
mod stopping;
mod tables;
mod threads;

pub use engine::{QueryEngine, QueryOptions};
pub use error::QueryError;
pub use output::{Answer, Format};
pub use source::{Cluster, ConcurrencyLimits, EmptySource, Rule, RuleUse, Sources, UserLimit};
