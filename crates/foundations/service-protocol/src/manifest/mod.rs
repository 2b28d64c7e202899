//! The endpoint manifest, which describes the services of an endpoint.
//!
//! [`read`] converts the response to `GET /discover` to a [`Manifest`] and checks every rule that
//! does not depend on registered services. Defaults are not applied: unset values are `None`.

mod discovery;
mod error;
mod model;
mod names;
mod wire;

pub use discovery::{ACCEPT, Response, read};
pub use error::ManifestError;
pub use model::{
    HandlerManifest, InputManifest, Manifest, OnMaxAttempts, OutputManifest, ProtocolMode, ServiceManifest, Settings,
};
pub use names::{is_handler_name, is_service_name};

#[cfg(test)]
mod tests;
