//! Failure detection, and placement of replicas and leaders.
//!
//! [`plan()`] determines the changes to the partition table as a pure function of a [`Cluster`].
//! The [`Controller`] on the leader of the metadata plane runs it and commits the changes. Nodes
//! that find themselves selected in the table then take over their partitions (see the crate
//! `log`). Start at [`plan()`].

mod cluster;
mod controller;
mod copies;
mod driver;
mod elections;
mod features;
mod job;
mod leadership;
mod links;
mod liveness;
mod membership;
mod monitor;
mod moves;
mod observed;
mod options;
mod plan;
mod replicas;
mod space;
mod step;
mod takeovers;

pub use cluster::{Cluster, ClusterNode, Fence, Health, MoveLimits, Placement, Rule, Spread};
pub use controller::Controller;
pub use links::Link;
pub use liveness::{Contact, Detector, LivenessOptions};
pub use monitor::Connectivity;
pub use options::{ControllerOptions, ControllerParts};
pub use plan::plan;
pub use replicas::{Shortfalls, shortfalls};
pub use space::{ReplicaReport, Space};
