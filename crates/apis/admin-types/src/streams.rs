//! The messages of streams.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StreamMessages {
    pub content_type: String,
    /// The index of the first message, from 0.
    pub first: u64,
    /// Each message of a JSON stream, or each append of another one.
    pub messages: Vec<String>,
    /// Whether the messages are in Base64, because one of them is not UTF-8.
    pub is_base64: bool,
    /// The `offset` of the next request.
    pub next_offset: String,
    /// Whether the stream had no further messages.
    pub is_up_to_date: bool,
    /// Whether it never will.
    pub is_closed: bool,
}
