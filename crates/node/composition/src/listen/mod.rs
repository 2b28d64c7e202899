//! Ports and Unix sockets. Start at [`listeners::Listeners::bind`].

pub(crate) mod dial_in_port;
mod gate;
pub(crate) mod listeners;
pub(crate) mod metrics_port;
pub(crate) mod node_port;
pub(crate) mod routes;
pub(crate) mod trust;
