//! The services that the nodes call: an HTTP/2 [`endpoint`] whose [`handlers`] use the core of the official SDKs
//! through a [`context`]. [`catalogue`] describes them to the nodes.

pub(super) mod catalogue;
mod checkout;
mod context;
pub(super) mod endpoint;
pub(super) mod handlers;
