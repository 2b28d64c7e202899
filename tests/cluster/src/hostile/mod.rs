//! Hostile traffic on all ports of a cluster, which serves ordinary clients meanwhile.
//!
//! [`Trial::start`] starts three nodes and their ordinary clients, and [`Trial::attack`] sends the hostile traffic.
//! Each attack is chosen by its own seed. [`attacks`] lists them. The trial fails if a node exits or panics, if an
//! ordinary client gets an error or a wrong result, if a wrong token is accepted, or if a node uses too much memory.

mod attacker;
mod attacks;
mod connections;
mod frames;
mod http2;
mod requests;
mod targets;
mod trial;

pub use attacks::Attack;
pub use trial::{Settings, Trial};
