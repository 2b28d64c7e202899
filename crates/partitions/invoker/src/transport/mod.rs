//! Exchanges with endpoints over pooled connections. Start at [`exchange::Exchange`].

pub(crate) mod exchange;
pub(crate) mod function;
pub(crate) mod health;
pub(crate) mod http1;
pub(crate) mod http1_pool;
mod http2_pool;
pub(crate) mod outgoing;
pub(crate) mod pool;
pub(crate) mod sockets;
