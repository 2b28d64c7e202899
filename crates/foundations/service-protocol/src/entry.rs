//! Journal entries in their wire format.

use bytes::Bytes;
use prost::Message;

use crate::message_type::{MessageClass, MessageType};
use crate::proto;

/// A journal entry in its wire format. It is stored, replayed and forwarded in this form, so that a
/// replay has the same bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawEntry {
    /// The type code.
    pub ty: u16,
    /// The message.
    pub payload: Bytes,
}

impl RawEntry {
    /// The type, if it is known.
    pub const fn message_type(&self) -> Option<MessageType> {
        MessageType::from_code(self.ty)
    }

    /// Whether it is a command. Otherwise it is a notification.
    pub const fn is_command(&self) -> bool {
        matches!(MessageClass::of(self.ty), MessageClass::Command)
    }

    /// Whether it is a notification.
    pub const fn is_notification(&self) -> bool {
        matches!(MessageClass::of(self.ty), MessageClass::Notification)
    }

    /// The name that the user gave to a command. Empty if there is none.
    pub fn command_name(&self) -> String {
        if !self.is_command() {
            return String::new();
        }
        proto::AnyCommand::decode(self.payload.clone()).map(|command| command.name).unwrap_or_default()
    }

    /// Creates entry 0 of an invocation.
    pub fn input(headers: Vec<(String, String)>, value: Bytes) -> Self {
        let message = proto::InputCommand {
            headers: headers.into_iter().map(|(key, value)| proto::Header { key, value }).collect(),
            name: String::new(),
            value: Some(proto::Value { content: value }),
        };
        Self { ty: MessageType::Input.code(), payload: message.encode_to_vec().into() }
    }
}
