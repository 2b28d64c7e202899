//! What the admin API needs from the node that it runs on: SQL, the status of the cluster, and changes of placement.
//!
//! The admin API calls these traits, and the crates of `node/` implement them. Neither side needs the other to compile.
//! Start at [`Observer`].

mod cluster_stats;
mod ports;

pub use cluster_stats::ClusterStats;
pub use ports::{
    ClusterEvent, ClusterEventKind, FilterChange, FilterState, MetricsText, NodeChange, NodeChangeRequest, Observer,
    Operator, OperatorError, Sql, SqlError, SqlFormat, SqlRows,
};
