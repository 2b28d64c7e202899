//! Opens one connection to the address of a deployment. Start at [`connect::connect`].

pub(crate) mod address;
pub(crate) mod connect;
pub(crate) mod error;
mod quick_ack;
pub(crate) mod tls;
