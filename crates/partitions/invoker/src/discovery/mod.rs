//! Requests to endpoints that are not part of an invocation: for their services, and to convert
//! payloads.

pub(crate) mod discover;
pub(crate) mod serdes;
