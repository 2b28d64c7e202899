//! Tests of the invoker through the public interface of the crate.

#![allow(clippy::unwrap_used, reason = "tests")]

mod attempts;
mod connections;
mod discovery;
mod function;
mod hostile;
mod http1;
mod identity;
mod orphans;
mod outages;
mod platforms;
mod sdk;
mod secrets;
mod support;
mod tls;
mod traces;
