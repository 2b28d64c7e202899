//! Proves to endpoints that a request comes from this cluster.

pub(crate) mod credential_cache;
pub(crate) mod id_tokens;
pub(crate) mod identity;
mod service_account;
