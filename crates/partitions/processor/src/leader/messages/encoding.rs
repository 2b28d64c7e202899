//! Decides whether a leader can pass a message on without losing a part of it.
//!
//! The state machine acknowledges a message of an unknown kind, and ignores a reference to a large value. A leader
//! therefore checks each message before the state machine sees it. Start at [`decode`].

use abide_state_machine::proto::{LargeMessage, Message, message::Kind};
use bytes::Bytes;
use prost::Message as _;

/// Why a leader cannot read a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unreadable {
    #[error("{0}")]
    Invalid(prost::DecodeError),
    #[error("this version does not know its kind")]
    UnknownKind,
    #[error("its sender has not inserted its large value")]
    MissingValue,
}

/// Decodes a message that another partition has sent.
pub(super) fn decode(bytes: &Bytes) -> Result<Message, Unreadable> {
    // The sender passes a row on unchanged if it does not recognize the reference in it.
    if LargeMessage::decode(bytes.clone()).map_err(Unreadable::Invalid)?.value.is_some() {
        return Err(Unreadable::MissingValue);
    }
    let message = Message::decode(bytes.clone()).map_err(Unreadable::Invalid)?;
    match &message.kind {
        None => Err(Unreadable::UnknownKind),
        Some(Kind::Response(response)) if response.shared_outcome.is_some() => Err(Unreadable::MissingValue),
        Some(_) => Ok(message),
    }
}

/// Checks that [`abide_state_machine::whole_message`] understands a row of the outbox. For a call that it cannot
/// decode, it would return the large input in place of the message.
pub(super) fn check_row(row: &Bytes) -> Result<(), Unreadable> {
    // This only skips the fields of other messages, which the receiver decodes.
    let reference = LargeMessage::decode(row.clone()).map_err(Unreadable::Invalid)?;
    if reference.value.is_none() || reference.encoded_len() == row.len() {
        return Ok(());
    }
    match Message::decode(row.clone()).map_err(Unreadable::Invalid)?.kind {
        Some(Kind::Invoke(_)) => Ok(()),
        _ => Err(Unreadable::UnknownKind),
    }
}
