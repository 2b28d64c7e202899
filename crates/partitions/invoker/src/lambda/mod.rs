//! Calls AWS Lambda functions that contain the endpoint of an SDK.
//!
//! A function receives an HTTP request as an event and returns the response as its result. Start at
//! [`Lambda::call`]. `credentials` determines the identity of this node, `event` converts requests
//! and responses.

mod client;
mod credentials;
mod environment;
mod error;
mod event;

pub(crate) use client::Function;
pub use client::Lambda;
pub use environment::Environment;
pub(crate) use error::LambdaError;
