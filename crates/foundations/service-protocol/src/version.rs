//! Versions of the service protocol.

use std::fmt;

/// A supported version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u16)]
pub enum ProtocolVersion {
    /// Commands and notifications in one immutable journal.
    V5 = 5,
    /// Adds the random seed and failure metadata.
    V6 = 6,
    /// Adds await trees, acknowledgements of runs, and the behavior of errors.
    V7 = 7,
    /// Adds reads of state that are not journaled.
    V8 = 8,
}

impl ProtocolVersion {
    /// The oldest supported version.
    pub const MIN: Self = Self::V5;
    /// The newest supported version.
    pub const MAX: Self = Self::V8;

    /// The version with this number, if it is supported.
    pub const fn from_number(number: u16) -> Option<Self> {
        match number {
            5 => Some(Self::V5),
            6 => Some(Self::V6),
            7 => Some(Self::V7),
            8 => Some(Self::V8),
            _ => None,
        }
    }

    /// Its number.
    pub const fn number(self) -> u16 {
        self as u16
    }

    /// The newest version that both the engine and an endpoint with the range `min..=max` support.
    pub fn choose(min: u32, max: u32) -> Option<Self> {
        let newest = max.min(u32::from(Self::MAX.number()));
        let version = Self::from_number(u16::try_from(newest).ok()?)?;
        (u32::from(version.number()) >= min).then_some(version)
    }

    /// The media type of invocation streams.
    pub const fn content_type(self) -> &'static str {
        match self {
            Self::V5 => "application/vnd.restate.invocation.v5",
            Self::V6 => "application/vnd.restate.invocation.v6",
            Self::V7 => "application/vnd.restate.invocation.v7",
            Self::V8 => "application/vnd.restate.invocation.v8",
        }
    }

    /// Whether suspensions contain await trees and runs are acknowledged.
    pub const fn has_await_trees(self) -> bool {
        !matches!(self, Self::V5 | Self::V6)
    }

    /// Whether endpoints can read state without a journal entry.
    pub const fn has_ephemeral_reads(self) -> bool {
        matches!(self, Self::V8)
    }
}

impl fmt::Display for ProtocolVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}", self.number())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_common_version_is_chosen() {
        use ProtocolVersion as V;
        assert_eq!(V::choose(5, 7), Some(V::V7));
        assert_eq!(V::choose(5, 6), Some(V::V6));
        assert_eq!(V::choose(1, 5), Some(V::V5));
        assert_eq!(V::choose(7, 99), Some(V::V8));
        assert_eq!(V::choose(1, 4), None);
        assert_eq!(V::choose(9, 10), None);
        assert_eq!(V::choose(0, 0), None);
    }
}
