//! The names of streams, and the text of their offsets.

use std::fmt;

use abide_types::{InvocationId, NameError, PartitionKey, check_name};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use crate::proto::{StreamOffset, StreamPath};

/// Identifies the path of a stream. It has the form of an invocation id, so that messages find its partition in the
/// same way.
pub type StreamId = InvocationId;

/// The most bytes of a service, a key and a name together.
pub const PATH_BYTES_MAX: usize = 1024;

/// The characters that are percent-encoded in a segment of a URL.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const SEGMENTS: &AsciiSet = &SEGMENT.remove(b'/');

/// Why a text is not the path of a stream.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// A part is missing.
    #[error("invalid path of a stream: use SERVICE/KEY/NAME, such as 'Chat/ada/answer'")]
    Incomplete,
    /// The path exceeds [`PATH_BYTES_MAX`].
    #[error("invalid path of a stream: it is longer than {PATH_BYTES_MAX} bytes")]
    TooLong,
    /// The percent-encoded bytes are not UTF-8.
    #[error("invalid path of a stream: it is not UTF-8")]
    Encoding,
    /// The path has the segment `.` or `..`, which clients would remove from a URL.
    #[error("invalid path of a stream: a URL cannot have the segment '.' or '..'")]
    Dots,
    /// The protocol reserves the segment `__ds` for subscriptions.
    #[error("invalid path of a stream: the segment '__ds' is reserved")]
    Reserved,
    /// The scope is invalid.
    #[error("invalid scope of a stream: {0}")]
    Scope(NameError),
}

impl StreamPath {
    /// Parses the percent-encoded `service/key/name` of a URL. The name can contain slashes.
    ///
    /// # Errors
    /// The path or the scope is invalid.
    pub fn parse(scope: Option<&str>, text: &str) -> Result<Self, PathError> {
        let decode = |part| percent_decode_str(part).decode_utf8().map_err(|_| PathError::Encoding);
        let mut parts = text.splitn(3, '/').filter(|part| !part.is_empty());
        let mut next = || decode(parts.next().ok_or(PathError::Incomplete)?).map(String::from);
        let path = Self {
            service: next()?,
            key: next()?,
            name: next()?,
            scope: scope.map(decode).transpose()?.map(String::from),
        };
        if path.service.len() + path.key.len() + path.name.len() + 2 > PATH_BYTES_MAX {
            return Err(PathError::TooLong);
        }
        let name = || path.name.split('/');
        if name().chain([&*path.key]).any(|segment| matches!(segment, "." | "..")) {
            return Err(PathError::Dots);
        }
        if name().any(|segment| segment == "__ds") {
            return Err(PathError::Reserved);
        }
        path.scope.as_deref().map_or(Ok(()), check_name).map_err(PathError::Scope)?;
        Ok(path)
    }

    /// Returns the partition key of the stream. As for a workflow, it is derived from the scope, or else from the key.
    pub fn partition_key(&self) -> PartitionKey {
        self.scope.as_deref().map_or_else(|| PartitionKey::of_key(&self.key), PartitionKey::of_scope)
    }

    /// Returns the id of the stream. The hash is cryptographic, so that a tenant cannot find a path with the same id as
    /// another tenant's stream.
    pub fn id(&self) -> StreamId {
        let hash = Sha256::digest(self.encode_to_vec());
        StreamId::new(self.partition_key(), std::array::from_fn(|index| hash[index]))
    }
}

/// The text that [`StreamPath::parse`] reads, without the scope.
impl fmt::Display for StreamPath {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [service, key] = [&self.service, &self.key].map(|segment| utf8_percent_encode(segment, SEGMENT));
        write!(formatter, "{service}/{key}/{}", utf8_percent_encode(&self.name, SEGMENTS))
    }
}

impl StreamOffset {
    /// Reads the text of an offset.
    pub fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split('_').map(|number| {
            let is_hex = number.len() == 16 && number.bytes().all(|byte| byte.is_ascii_hexdigit());
            u64::from_str_radix(number, 16).ok().filter(|_| is_hex)
        });
        let offset = Self { incarnation: numbers.next()??, messages: numbers.next()??, hash: numbers.next()?? };
        numbers.next().is_none().then_some(offset)
    }
}

/// The numbers have a fixed width, so that offsets sort as texts.
impl fmt::Display for StreamOffset {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:016x}_{:016x}_{:016x}", self.incarnation, self.messages, self.hash)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_path_needs_three_parts_and_has_a_limit() {
        for text in ["", "Chat", "Chat/ada", "Chat/ada/", "Chat//answer", "/ada/answer", "Chat//ada/answer"] {
            assert_eq!(StreamPath::parse(None, text), Err(PathError::Incomplete), "{text}");
        }
        let with_name = |bytes| StreamPath::parse(None, &format!("S/k/{}", "n".repeat(bytes)));
        assert!(with_name(1020).is_ok());
        assert_eq!(with_name(1021), Err(PathError::TooLong));
        assert_eq!(StreamPath::parse(None, "S/%ff/n"), Err(PathError::Encoding));
        assert!(matches!(StreamPath::parse(Some("a b"), "S/k/n"), Err(PathError::Scope(_))));
    }

    #[test]
    fn each_part_of_a_path_belongs_to_its_id() {
        let paths = [(None, "S/a/b/c"), (None, "S/a%2Fb/c"), (None, "T/a/b/c"), (Some("a"), "S/a/b/c")];
        let ids = paths.map(|(scope, text)| StreamPath::parse(scope, text).unwrap().id());
        assert_eq!(std::collections::BTreeSet::from(ids).len(), ids.len());
        assert_eq!(ids[0].partition_key(), PartitionKey::of_key("a"));
        assert_eq!(ids[3].partition_key(), PartitionKey::of_scope("a"));
    }

    proptest! {
        #[test]
        fn a_path_is_read_as_it_was_written(service in ".{1,9}", key in ".{1,9}", name in ".{1,9}") {
            let path = StreamPath { scope: None, service, key, name };
            let segments: Vec<&str> = path.name.split('/').collect();
            let expected = if [".", ".."].iter().any(|dots| path.key == *dots || segments.contains(dots)) {
                Err(PathError::Dots)
            } else if segments.contains(&"__ds") {
                Err(PathError::Reserved)
            } else {
                Ok(path.clone())
            };
            prop_assert_eq!(StreamPath::parse(None, &path.to_string()), expected);
        }

        #[test]
        fn offsets_sort_as_their_texts(one: (u64, u64, u64), other: (u64, u64, u64)) {
            let offsets = [one, other].map(|(incarnation, messages, hash)| StreamOffset { incarnation, messages, hash });
            let texts = offsets.map(|offset| offset.to_string());
            prop_assert_eq!(texts[0].cmp(&texts[1]), one.cmp(&other));
            prop_assert_eq!(StreamOffset::parse(&texts[0]), Some(offsets[0]));
            prop_assert_eq!(StreamOffset::parse(&texts.join("_")), None);
        }
    }
}
