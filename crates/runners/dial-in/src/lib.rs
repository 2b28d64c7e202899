//! Lets services run where no node can reach them.
//!
//! A *runner* is a process of such a service. It opens a connection to any node, its *tunnel*, and receives attempts
//! over it. The node that has accepted the tunnel is its [`Holder`], and the only one that knows whether the runner has
//! room. Before a leader starts an attempt, it therefore gets a [`Slot`] from a holder, through its node's [`Router`].
//!
//! [`Runner`] is the other end of a tunnel, which `abide run --connect` uses. The SDKs have clients of their own.
//!
//! **Invariant:** a runner receives requests only while its token allows its name, and a holder starts no attempt above
//! the runner's limit.

mod holder;
mod http2;
mod key;
mod relay;
mod report;
mod requests;
mod router;
mod runner;
mod signature;
mod wire;

pub use holder::{Claimant, Handlers, Headers, Holder, Tunnel};
pub use key::{ConnectKey, InvalidKey};
pub use relay::{Departure, Forwarded};
pub use report::{NameReport, Report, TunnelReport, TunnelState};
pub use router::{Opened, Route, Router, Slot};
pub use runner::{Event, Runner, RunnerOptions, SLOTS_MAX};
pub use signature::Signer;
pub use wire::{AttemptTimeouts, ORIGIN, is_draining, is_refused};
