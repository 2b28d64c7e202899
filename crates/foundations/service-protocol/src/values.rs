//! Separates the value of an entry from its other fields, so that a large value can be stored apart.
//!
//! A *value* is the data of the user: an input, a result, a failure or the content of a state entry. Cutting it out
//! leaves bytes whose length prefixes still count it. [`RawEntry::outline`] turns these bytes into a valid message
//! again. Start at [`RawEntry::value_range`].

use std::ops::Range;

use prost::Message as _;
use prost::encoding::{WireType, decode_varint, encode_key, encode_varint, encoded_len_varint};

use crate::bounds::next_field;
use crate::entry::RawEntry;
use crate::message_type::MessageType;
use crate::notification::{Notification, NotificationResult};
use crate::proto;

/// The fields of a notification that have its value and its failure.
const NOTIFICATION_VALUE: u32 = 5;
const NOTIFICATION_FAILURE: u32 = 6;
/// The field of an input that has its value.
const INPUT_VALUE: u32 = 14;

impl RawEntry {
    /// The position of the value in the payload. `None` if the entry has none.
    pub fn value_range(&self) -> Option<Range<usize>> {
        let numbers = self.value_fields();
        let mut rest = &self.payload[..];
        while let Some(field) = next_field(&mut rest).ok()? {
            if let Some(value) = field.bytes
                && numbers.iter().any(|number| u64::from(*number) == field.number)
            {
                let end = self.payload.len() - rest.len();
                return Some(end - value.len()..end);
            }
        }
        None
    }

    /// The bytes of an input that precede a value of `size` bytes, which completes the entry.
    pub fn input_head(headers: Vec<(String, String)>, size: u64) -> Self {
        let headers = headers.into_iter().map(|(key, value)| proto::Header { key, value });
        let message = proto::InputCommand { headers: headers.collect(), ..Default::default() };
        let mut head = message.encode_to_vec();
        put_value_prefix(INPUT_VALUE, size, &mut head);
        Self { ty: MessageType::Input.code(), payload: head.into() }
    }

    fn value_fields(&self) -> &'static [u32] {
        use MessageType as Type;
        match self.message_type() {
            _ if self.is_notification() => &[NOTIFICATION_VALUE, NOTIFICATION_FAILURE, 17],
            Some(Type::Input | Type::Output | Type::GetEagerState | Type::GetEagerStateKeys) => &[14, 15],
            Some(Type::SetState | Type::Call | Type::OneWayCall) => &[3],
            Some(Type::CompletePromise | Type::CompleteAwakeable) => &[2, 3],
            Some(Type::SendSignal) => &[5, 6],
            _ => &[],
        }
    }

    /// For a payload that lacks `size` bytes at `offset`: the entry in which the field with these bytes is empty. All
    /// other fields can be decoded, and a failure remains a failure.
    #[must_use]
    pub fn outline(&self, offset: usize, size: usize) -> Self {
        let payload = outline(&self.payload, offset, size);
        Self { ty: self.ty, payload: payload.map_or_else(|| self.payload.clone(), Into::into) }
    }
}

fn outline(payload: &[u8], offset: usize, size: usize) -> Option<Vec<u8>> {
    // The field with the value is the first one that does not end before the offset.
    let mut before = payload.get(..offset)?;
    let mut start = 0;
    while let Ok(Some(_)) = next_field(&mut before) {
        start = offset - before.len();
    }
    let mut rest = &payload[start..];
    decode_varint(&mut rest).ok()?;
    let with_tag = &payload[..payload.len() - rest.len()];
    let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
    let after = rest.get(length.checked_sub(size)?..)?;
    Some([with_tag, &[0], after].concat())
}

/// Begins a field of `size` bytes.
fn put_prefix(number: u32, size: u64, head: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, head);
    encode_varint(size, head);
}

/// Begins a field with a `Value` whose content has `size` bytes.
fn put_value_prefix(number: u32, size: u64, head: &mut Vec<u8>) {
    put_prefix(number, 1 + encoded_len_varint(size) as u64 + size, head);
    put_prefix(1, size, head);
}

impl Notification {
    /// The bytes that precede a result of `size` bytes, which completes the entry. The result is an encoded failure if
    /// this notification has a failure, and the content of a value otherwise.
    pub fn into_head(self, size: u64) -> RawEntry {
        let is_failure = matches!(self.result, NotificationResult::Failure(_));
        let message = proto::Notification { id: Some(self.id.into()), result: None };
        let mut head = message.encode_to_vec();
        if is_failure {
            put_prefix(NOTIFICATION_FAILURE, size, &mut head);
        } else {
            put_value_prefix(NOTIFICATION_VALUE, size, &mut head);
        }
        RawEntry { ty: self.ty.code(), payload: head.into() }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{Failure, NotificationId, Outcome};

    fn outline_of(entry: &RawEntry) -> RawEntry {
        let value = entry.value_range().unwrap();
        let rest = [&entry.payload[..value.start], &entry.payload[value.end..]];
        let rest = RawEntry { ty: entry.ty, payload: rest.concat().into() };
        rest.outline(value.start, value.len())
    }

    #[test]
    fn the_outline_of_a_call_has_all_fields_but_the_parameter() {
        let call = proto::CallCommand {
            service_name: "Greeter".to_owned(),
            key: "k".repeat(9000),
            result_completion_id: 2,
            ..Default::default()
        };
        let whole = proto::CallCommand { parameter: vec![7; 5000].into(), ..call.clone() };
        let entry = RawEntry { ty: MessageType::Call.code(), payload: whole.encode_to_vec().into() };
        assert_eq!(entry.value_range().unwrap().len(), 5000);
        let outline = proto::CallCommand::decode(outline_of(&entry).payload);
        assert_eq!(outline.unwrap(), call);
    }

    #[test]
    fn a_head_and_its_value_are_the_whole_input() {
        let headers = || vec![("name".to_owned(), "value".to_owned())];
        for size in [1, 127, 128, 16_381, 16_384] {
            let value = Bytes::from(vec![7; size]);
            let head = RawEntry::input_head(headers(), size as u64);
            let whole = RawEntry::input(headers(), value.clone());
            assert_eq!([&head.payload[..], &value].concat(), whole.payload);
            assert_eq!(head.outline(head.payload.len(), size), outline_of(&whole));
        }
    }

    #[test]
    fn a_head_and_its_result_are_the_whole_notification() {
        let id = NotificationId::NamedSignal("n".repeat(300));
        for size in [1, 127, 128, 16_381, 16_384] {
            let value = Bytes::from(vec![7; size]);
            let failure = Failure::new(400, "x".repeat(size));
            let encoded = proto::Failure::from(failure.clone()).encode_to_vec();
            for (outcome, result) in
                [(Outcome::Value(value.clone()), value), (Outcome::Failure(failure), encoded.into())]
            {
                let notification = Notification::signal(id.clone(), outcome.into());
                let whole = notification.clone().into_entry();
                let head = notification.clone().into_head(result.len() as u64);
                assert_eq!([&head.payload[..], &result].concat(), whole.payload);

                let outline = head.outline(head.payload.len(), result.len());
                assert_eq!(outline, outline_of(&whole));
                let outline = Notification::decode(&outline).unwrap();
                assert_eq!((outline.is_failure(), &outline.id), (notification.is_failure(), &id));
            }
        }
    }
}
