//! A point that divides the steps of a journal into earlier and later ones.

use std::ops::Bound;

/// For example, where a handler has begun to react to a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Split {
    /// The entry with this index is the first of the later ones.
    At(u32),
    /// All entries are earlier.
    End,
}

/// A range of the indexes of entries.
pub(super) type Entries = (Bound<u32>, Bound<u32>);

const NO_ENTRIES: Entries = (Bound::Included(0), Bound::Excluded(0));

impl Split {
    pub(super) fn earlier(self) -> Entries {
        match self {
            Self::At(index) => (Bound::Unbounded, Bound::Excluded(index)),
            Self::End => (Bound::Unbounded, Bound::Unbounded),
        }
    }

    pub(super) fn later(self) -> Entries {
        match self {
            Self::At(index) => (Bound::Included(index), Bound::Unbounded),
            Self::End => NO_ENTRIES,
        }
    }
}
