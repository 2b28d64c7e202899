//! Labels are headers `x-abide-label-NAME` of an invocation, by which users find it. Start at [`of_input`].

use prost::Message as _;

use crate::bounds::next_field;
use crate::proto;

/// The start of the name of a header with a label.
pub const PREFIX: &str = "x-abide-label-";
/// The maximum number of labels of an invocation.
pub const LABELS_MAX: usize = 8;
/// The maximum length of a name, and of a value.
pub const BYTES_MAX: usize = 128;

/// Why labels are invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LabelError {
    /// There are too many.
    #[error("too many labels: use at most {LABELS_MAX} headers {PREFIX}NAME")]
    TooMany,
    /// A name is empty or too long, or a value is too long.
    #[error("invalid label '{0}': use a name of 1 to {BYTES_MAX} bytes, and a value of at most {BYTES_MAX}")]
    Length(String),
}

/// Checks the labels among headers.
pub fn check(headers: &[(String, String)]) -> Result<(), LabelError> {
    let labels = headers.iter().filter_map(|(header, value)| Some((name_of(header)?, value)));
    for (index, (name, value)) in labels.enumerate() {
        if index >= LABELS_MAX {
            return Err(LabelError::TooMany);
        }
        if !fits(name, value) {
            return Err(LabelError::Length(name.chars().take(BYTES_MAX).collect()));
        }
    }
    Ok(())
}

/// The labels in the payload of an Input, with names in lower case. Those beyond the limits are left out: handlers and
/// producers cannot be told.
pub fn of_input(mut input: &[u8]) -> Vec<(String, String)> {
    let mut labels = Vec::new();
    while labels.len() < LABELS_MAX
        && let Ok(Some(field)) = next_field(&mut input)
    {
        // Most headers are not decoded, because that allocates.
        let is_label = |mut header: &[u8]| {
            let name = next_field(&mut header).ok().flatten();
            name.and_then(|name| name.bytes).is_some_and(has_prefix)
        };
        let header = field.bytes.filter(|bytes| field.number == 1 && is_label(bytes));
        if let Some(proto::Header { key, value }) = header.and_then(|bytes| proto::Header::decode(bytes).ok())
            && let Some(name) = name_of(&key).filter(|name| fits(name, &value))
        {
            labels.push((name.to_ascii_lowercase(), value));
        }
    }
    labels
}

fn has_prefix(header: &[u8]) -> bool {
    header.get(..PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(PREFIX.as_bytes()))
}

fn name_of(header: &str) -> Option<&str> {
    has_prefix(header.as_bytes()).then(|| &header[PREFIX.len()..])
}

fn fits(name: &str, value: &str) -> bool {
    (1..=BYTES_MAX).contains(&name.len()) && value.len() <= BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RawEntry;

    fn read(headers: &[(String, String)]) -> Vec<(String, String)> {
        of_input(&RawEntry::input(headers.to_vec(), "x-abide-label-body".into()).payload)
    }

    #[test]
    fn labels_are_the_headers_with_the_prefix() {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let headers = [pair("accept", "*/*"), pair("X-Abide-Label-Order", "A-1042")];
        assert_eq!(check(&headers), Ok(()));
        assert_eq!(read(&headers), [pair("order", "A-1042")]);
    }

    #[test]
    fn labels_beyond_the_limits_are_refused_or_left_out() {
        let label = |name: &str, bytes| (format!("{PREFIX}{name}"), "v".repeat(bytes));
        let many: Vec<_> = (0..9).map(|name| label(&name.to_string(), 128)).collect();
        assert_eq!(check(&many[..8]), Ok(()));
        assert_eq!((check(&many), read(&many).len()), (Err(LabelError::TooMany), 8));
        for invalid in [[label("long", 129)], [label("", 1)]] {
            assert!(matches!(check(&invalid), Err(LabelError::Length(_))));
            assert_eq!(read(&invalid), []);
        }
    }
}
