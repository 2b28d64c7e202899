//! Runs attempts of invocations at their deployments.
//!
//! [`Invoker::start`] runs an [`api::Attempt`] in one task. `attempt` sends Start and the journal,
//! validates the frames of the response and converts them to [`api::Effects`]. It exchanges them
//! through `transport`, which pools what `connection` opens, or calls a function with `lambda`.
//! `registry` chooses among the instances of a service, `auth` signs requests, and `discovery` asks
//! an endpoint for its services. `outages` knows the deployments that this node cannot reach.
//! `orphans` lets an attempt outlive its leader.
//!
//! **Invariant:** a leader receives only validated messages, and the memory that an endpoint can
//! make this node use is limited.

pub mod api;

mod attempt;
mod auth;
mod connection;
mod discovery;
mod failure;
mod invoker;
mod lambda;
mod metrics;
mod options;
mod orphans;
mod outages;
mod probes;
mod registry;
mod transport;

pub use abide_rpc::{Proxy, ProxyError};
pub use auth::id_tokens::IdTokens;
pub use auth::identity::{Identity, IdentityError};
pub use connection::address::AddressError;
pub use discovery::discover::{DiscoverError, DiscoverRequest, DiscoveredEndpoint};
pub use discovery::serdes::{SerdesError, SerdesOperation, SerdesRequest};
pub use invoker::{Invoker, InvokerLoad};
pub use lambda::{Environment, Lambda};
pub use options::InvokerOptions;
pub use orphans::directory::{Orphan, Orphans};
pub use orphans::forwarder::{Abandoned, Term};
pub use outages::Outage;
pub use registry::balancer::NoInstance;
pub use registry::instances::{Instance, InstanceSource};
