//! The hash by which trees of calls get the same question. Start at [`Shape::and`].

use std::fmt;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::names::mask;

/// A hash of handlers, of the names and outcomes of their steps in order, and of doubts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shape(u64);

impl Shape {
    /// Adds a text as it is.
    pub(super) fn and(self, text: &str) -> Self {
        Self(xxh3_64_with_seed(text.as_bytes(), self.0))
    }

    /// Adds a text without its numbers and ids, so that `charge 17` and `charge 18` are the same step.
    pub(super) fn and_masked(self, text: &str) -> Self {
        self.and(&mask(text))
    }

    pub(super) fn and_number(self, number: impl Into<u64>) -> Self {
        Self(xxh3_64_with_seed(&number.into().to_be_bytes(), self.0))
    }

    pub(super) fn and_shape(self, other: Self) -> Self {
        self.and_number(other.0)
    }
}

/// Twelve hexadecimal digits. Two shapes with the same text would get the same answer, so fewer are too risky.
impl fmt::Display for Shape {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:012x}", self.0 >> 16)
    }
}
