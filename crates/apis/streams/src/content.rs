//! Converts between bodies and the data of appends.
//!
//! A stream of JSON keeps its messages apart. An append stores them as an array without its brackets, so that a read
//! only has to join appends with commas.

use abide_partition_client::streams::{ChangeStream, JSON, StreamChunk, StreamOperation, StreamPage};
use abide_types::content_type::is_same_type;
use bytes::Bytes;
use serde::de::IgnoredAny;

use crate::error::StreamError;

/// Adds the body of a request to its command.
pub(crate) fn add_body(change: &mut ChangeStream, body: &Bytes) -> Result<(), StreamError> {
    let invalid = |reason: &str| Err(StreamError::Invalid(format!("cannot append: {reason}")));
    let is_append = change.operation() == StreamOperation::Append;
    if body.is_empty() || change.operation() == StreamOperation::Delete {
        return if is_append && !change.closes { invalid("the body is empty") } else { Ok(()) };
    }
    if change.content_type.is_empty() {
        return invalid("the header Content-Type is missing");
    }
    if !is_same_type(&change.content_type, JSON) {
        change.data = body.clone();
        change.messages = 1;
        return Ok(());
    }
    let Ok(text) = std::str::from_utf8(body.trim_ascii()) else {
        return invalid("the body is not UTF-8");
    };
    let parsed = match text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(messages) => {
            serde_json::from_str(text).map(|values: Vec<IgnoredAny>| (messages.trim_ascii(), values.len()))
        }
        None => serde_json::from_str(text).map(|_: IgnoredAny| (text, 1)),
    };
    match parsed {
        Ok((_, 0)) if is_append => invalid("the array has no messages"),
        Ok((messages, count)) => {
            change.data = body.slice_ref(messages.as_bytes());
            change.messages = count as u32;
            Ok(())
        }
        Err(error) => invalid(&format!("the body is not JSON: {error}")),
    }
}

/// The body of a page.
pub(crate) fn body_of(page: &StreamPage) -> Bytes {
    let data = data_of(page);
    if is_same_type(&page.content_type, JSON) { [b"[", &data[..], b"]"].concat().into() } else { data.into() }
}

/// The appends of a page as one, because the offsets of a tiny append take far more memory than its data.
pub(crate) fn merge(page: &StreamPage) -> Option<StreamChunk> {
    let start = page.chunks.first()?.start;
    let end = page.chunks.last()?.end;
    let data = data_of(page);
    Some(StreamChunk { start, end, size: data.len() as u32, data: data.into() })
}

/// The bytes between two appends in a body.
pub(crate) fn separator(page: &StreamPage) -> &'static [u8] {
    if is_same_type(&page.content_type, JSON) { b"," } else { b"" }
}

fn data_of(page: &StreamPage) -> Vec<u8> {
    Vec::from_iter(page.chunks.iter().map(|chunk| &chunk.data[..])).join(separator(page))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    fn append(body: &str) -> Result<ChangeStream, StreamError> {
        let mut change = ChangeStream { content_type: JSON.to_owned(), ..ChangeStream::default() };
        add_body(&mut change, &Bytes::copy_from_slice(body.as_bytes())).map(|()| change)
    }

    #[test]
    fn a_body_cannot_break_the_array_of_a_later_read() {
        for body in ["1,2", "[1],[2]", "[1,]", "]", "[", " ", "[ ]", "\u{feff}1", "{\"a\":"] {
            assert!(append(body).is_err(), "{body}");
        }
    }

    proptest! {
        #[test]
        fn a_page_has_the_messages_of_all_accepted_bodies(bodies in prop::collection::vec(r#"[\[\]1", \n]{1,6}"#, 0..40)) {
            let mut page = StreamPage { content_type: JSON.to_owned(), ..StreamPage::default() };
            let mut expected = Vec::new();
            for body in bodies {
                let Ok(change) = append(&body) else { continue };
                let messages = match serde_json::from_str(&body).unwrap() {
                    Value::Array(messages) => messages,
                    message => vec![message],
                };
                prop_assert_eq!(change.messages as usize, messages.len());
                expected.extend(messages);
                page.chunks.push(StreamChunk { data: change.data, ..StreamChunk::default() });
            }
            prop_assert_eq!(serde_json::from_slice::<Vec<Value>>(&body_of(&page)).unwrap(), expected);
        }
    }
}
