//! The version of a service's code with which an invocation began. Start at [`CodeVersion`].

use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;

/// A number that a service declares, so that its handlers can tell old invocations from new ones.
///
/// An invocation keeps the version that was registered when it began. For example, a handler that inserts a step takes
/// it only from version 2 on, so that the journals of version 1 still replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CodeVersion(NonZeroU32);

/// A text that is not a [`CodeVersion`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid code version '{}': use a whole number from 1 to {}", .0.escape_debug(), u32::MAX)]
pub struct CodeVersionError(String);

impl CodeVersion {
    /// The key in the metadata of a service that declares its version.
    pub const METADATA_KEY: &str = "abide.version";
    /// The header of the input in which a handler sees the version of its invocation.
    pub const HEADER: &str = "x-abide-version";

    /// `None` for 0, which means "no version" in rows and messages.
    pub const fn new(number: u32) -> Option<Self> {
        match NonZeroU32::new(number) {
            Some(number) => Some(Self(number)),
            None => None,
        }
    }

    /// The number, which is at least 1.
    pub const fn get(self) -> u32 {
        self.0.get()
    }
}

impl fmt::Display for CodeVersion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl FromStr for CodeVersion {
    type Err = CodeVersionError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // The standard library also accepts a leading `+`.
        let has_only_digits = text.bytes().all(|byte| byte.is_ascii_digit());
        match text.parse() {
            Ok(number) if has_only_digits => Ok(Self(number)),
            _ => Err(CodeVersionError(text.to_owned())),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_a_positive_whole_number() {
        for text in ["1", "20270102", "4294967295"] {
            assert_eq!(text.parse::<CodeVersion>().unwrap().to_string(), text);
        }
        for text in ["", "0", "-1", "+1", " 1", "1.0", "v2", "4294967296"] {
            assert!(text.parse::<CodeVersion>().is_err(), "{text}");
        }
    }

    #[test]
    fn the_error_shows_control_characters_as_text() {
        let error = "2\n".parse::<CodeVersion>().unwrap_err();
        assert_eq!(error.to_string(), r"invalid code version '2\n': use a whole number from 1 to 4294967295");
    }
}
