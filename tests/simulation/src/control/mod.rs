//! The control plane: real metadata servers with openraft, clients and controllers.
//!
//! Each node has a host with its own runtime ([`hosts`]). [`grpc`] and [`streams`] connect them over [`links`] that can
//! be cut, and [`node`] is the program that they run. [`ctl`] sends the requests of operators. Start at
//! [`scenario::run`] and [`cluster::ControlPlane`].

pub mod checks;
pub mod cluster;
pub mod ctl;
pub mod disk;
pub mod grpc;
pub mod hosts;
pub mod links;
pub mod node;
pub mod scenario;
mod stand_in;
mod state;
pub mod streams;
mod takeover;
pub mod traffic;
pub(crate) mod transport;
