//! The control plane: real metadata servers with openraft, clients and controllers.
//!
//! Each node has a host with its own runtime ([`hosts`]). [`grpc`] and [`streams`] connect them over
//! [`links`] that can be cut, and [`node`] is the program that they run. Start at
//! [`scenario::run`] and [`cluster::ControlPlane`].

pub mod checks;
pub mod cluster;
pub mod disk;
pub mod grpc;
pub mod hosts;
pub mod links;
pub mod node;
pub mod scenario;
pub mod streams;
mod takeover;
pub mod traffic;
