//! The wire protocol between the engine and SDK endpoints, without I/O.
//!
//! At discovery, an endpoint returns a [`manifest`] of its services. An invocation is a
//! bidirectional stream of frames ([`frame`]). Commands and notifications are stored in the journal
//! unchanged ([`RawEntry`]) and decoded when needed: [`Command`] for the requests of the handler,
//! [`Notification`] for their results, [`Await`] for what a suspended handler waits for.
//!
//! **Invariant:** no I/O, clock or randomness, and no input from an endpoint causes a panic.

pub mod awaiting;
mod bounds;
pub mod cause;
pub mod codes;
pub mod command;
pub mod entry;
pub mod failure;
pub mod frame;
mod headers;
pub mod labels;
pub mod legacy;
pub mod manifest;
pub mod message_type;
pub mod notification;
mod payload;
pub mod replay;
pub mod scope;
mod values;
pub mod version;
mod version_header;

#[allow(missing_docs, reason = "generated; documented in the .proto file")]
pub mod proto {
    //! The generated wire messages.
    include!(concat!(env!("OUT_DIR"), "/abide.service_protocol.rs"));
}

pub use awaiting::{Await, AwaitError, Combinator};
pub use bounds::LISTED_STATE_KEYS_MAX;
pub use codes::{ErrorCode, invocation_code};
pub use command::{AttachTarget, Call, Command, CommandError, OneWayCall, SignalId, SignalResult};
pub use entry::RawEntry;
pub use failure::{Failure, Outcome};
pub use frame::{Frame, FrameDecoder, FrameError};
pub use headers::HeaderChange;
pub use message_type::{MessageClass, MessageType};
pub use notification::{Notification, NotificationError, NotificationId, NotificationResult};
pub use scope::ScopeError;
pub use version::ProtocolVersion;

/// Decodes a control message of an endpoint, with a limit for its number of fields.
pub fn decode_control<M: prost::Message + Default>(frame: &Frame) -> Result<M, String> {
    if let Some(ty) = MessageType::from_code(frame.ty) {
        bounds::check(ty, &frame.payload)?;
    }
    M::decode(frame.payload.clone()).map_err(|error| error.to_string())
}
