//! HTTP ingress: every node accepts every request and forwards it to the leader of its partition.
//!
//! `plan` derives an operation from the request and the schema, `handle` executes it with a
//! [`PartitionClient`], and `response` converts the result. `plan` and `response` are pure. Start
//! at [`Ingress::serve`] and, for one request, at `handle::IngressService::respond`.
//!
//! **Invariant:** the future of a request owns all its state, so that a client that disconnects
//! frees everything.
//!
//! [`PartitionClient`]: abide_partition_client::PartitionClient

mod admission;
mod cors;
mod error;
#[cfg(test)]
mod fixture;
mod grants;
mod handle;
mod ingress_rates;
mod instance_bodies;
mod metrics;
mod options;
mod overloads;
mod partition_rotation;
mod path;
mod plan;
mod query;
mod rate;
mod registry;
mod response;
mod serve;
mod status;
mod subscribe;
mod trace;
mod utilization;
mod websites;

pub use options::IngressOptions;
pub use rate::{RateLimiter, RateOptions};
pub use serve::Ingress;
pub use status::{NodeStatus, Refreshed, Stats};
pub use websites::Websites;
