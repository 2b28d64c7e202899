//! Changes the headers inside journal entries. Start at [`RawEntry::change_headers`].

use prost::Message as _;

use crate::bounds::next_field;
use crate::entry::RawEntry;
use crate::message_type::MessageType;
use crate::proto;

/// What happens to a header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HeaderChange {
    /// It stays the same.
    Keep,
    /// It gets this value.
    Replace(String),
    /// It is removed.
    Remove,
}

impl RawEntry {
    /// Changes the headers of an input or a call. `change` receives their names and values. All other fields keep
    /// their bytes, also those of later versions. The payload can end in the middle of its value.
    pub fn change_headers(&mut self, mut change: impl FnMut(&str, &str) -> HeaderChange) {
        let number: u32 = match self.message_type() {
            Some(MessageType::Input) => 1,
            Some(MessageType::Call) => 4,
            Some(MessageType::OneWayCall) => 5,
            _ => return,
        };
        let payload = self.payload.clone();
        let mut changed: Option<Vec<u8>> = None;
        let mut rest = &payload[..];
        let mut end = 0;
        // Entries were validated before they were stored.
        while let Ok(Some(field)) = next_field(&mut rest) {
            let start = std::mem::replace(&mut end, payload.len() - rest.len());
            let header = field.bytes.filter(|_| field.number == u64::from(number));
            let header = header.and_then(|bytes| proto::Header::decode(bytes).ok());
            let change = header.as_ref().map_or(HeaderChange::Keep, |header| change(&header.key, &header.value));
            if change == HeaderChange::Keep {
                if let Some(changed) = &mut changed {
                    changed.extend_from_slice(&payload[start..end]);
                }
                continue;
            }
            let changed = changed.get_or_insert_with(|| payload[..start].to_vec());
            if let (HeaderChange::Replace(value), Some(header)) = (change, header) {
                let header = proto::Header { value, ..header };
                prost::encoding::message::encode(number, &header, changed);
            }
        }
        if let Some(mut changed) = changed {
            changed.extend_from_slice(&payload[end..]);
            self.payload = changed.into();
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;
    use crate::Command;

    fn call(headers: &[(&str, &str)]) -> RawEntry {
        let headers =
            headers.iter().map(|(key, value)| proto::Header { key: (*key).to_owned(), value: (*value).to_owned() });
        let message = proto::CallCommand {
            service_name: "Greeter".to_owned(),
            handler_name: "greet".to_owned(),
            parameter: "7".into(),
            headers: headers.collect(),
            invocation_id_notification_idx: 1,
            result_completion_id: 2,
            ..Default::default()
        };
        RawEntry { ty: MessageType::Call.code(), payload: message.encode_to_vec().into() }
    }

    #[test]
    fn only_the_chosen_headers_change() {
        let mut entry = call(&[("a", "1"), ("b", "2"), ("c", "3"), ("d", "4")]);
        entry.change_headers(|name, value| match name {
            "b" => HeaderChange::Replace(format!("{value}{value}")),
            "c" => HeaderChange::Remove,
            _ => HeaderChange::Keep,
        });
        assert_eq!(entry, call(&[("a", "1"), ("b", "22"), ("d", "4")]));
        Command::decode(&entry).unwrap();
    }

    #[test]
    fn unknown_fields_keep_their_bytes() {
        let mut entry = call(&[("a", "1")]);
        let mut payload = entry.payload.to_vec();
        payload.extend([0xf8, 0x07, 0x05]);
        entry.payload = payload.into();
        entry.change_headers(|_, _| HeaderChange::Replace("2".to_owned()));
        assert!(entry.payload.ends_with(&[0xf8, 0x07, 0x05]));
        entry.change_headers(|_, _| HeaderChange::Replace("1".to_owned()));
        assert!(entry.payload.starts_with(&call(&[("a", "1")]).payload));
    }
}
