//! Requests to endpoints that are not part of an invocation: discovery of their services, and conversion of payloads.

pub(crate) mod discover;
pub(crate) mod serdes;
