//! The [Durable Streams protocol] 1.0 over HTTP, without forks and subscriptions. See `docs/reference/streams.md`.
//!
//! The ingress finds a stream with [`route`], reads the head of the request with [`Request::parse`], checks the sender,
//! and passes the request to [`Streams`]. Start there.
//!
//! - `request`, `content`: what a request asks for, and the messages in its body
//! - `response`, `events`: the answers to writes and reads, and server-sent events
//! - `links`: URLs with which a browser reads a stream without a token
//!
//! [Durable Streams protocol]: https://github.com/durable-streams/durable-streams/blob/main/PROTOCOL.md

mod content;
mod error;
mod events;
mod headers;
mod links;
mod request;
mod response;
mod service;

pub use error::StreamError;
pub use headers::{EXPOSED, protect};
pub use request::{Request, route};
pub use response::{Body, Response};
pub use service::{Exchange, Streams};
