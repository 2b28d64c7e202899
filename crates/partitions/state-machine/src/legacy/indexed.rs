//! The progress of adding the invocations of earlier versions to the [index and the tallies](crate::deletion::tallies).

use abide_types::InvocationId;

use crate::keys::{self, Table};
use crate::store::{Lookup, StoreError};

/// Which invocations the index of unfinished invocations and the tallies cover. Stored under the empty key of
/// [`Table::Unfinished`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Indexed {
    /// There is no index, because version 7 has not been announced yet.
    None,
    /// The invocations with lower ids than this one are covered. The others are still to be added.
    Below(InvocationId),
    All,
}

impl Indexed {
    pub(crate) fn read(store: &(impl Lookup + ?Sized)) -> Result<Self, StoreError> {
        match store.row(&keys::table_start(Table::Unfinished))? {
            None => Ok(Self::None),
            Some(row) if row.is_empty() => Ok(Self::All),
            Some(row) => InvocationId::from_bytes(&row)
                .map(Self::Below)
                .ok_or_else(|| StoreError::contradiction("decode the progress of the index", &row)),
        }
    }

    pub(crate) fn contains(self, id: &InvocationId) -> bool {
        match self {
            Self::None => false,
            Self::Below(next) => *id < next,
            Self::All => true,
        }
    }
}

/// Whether [`Table::Unfinished`] and the tallies have all invocations.
///
/// # Errors
/// The row cannot be read.
pub fn is_indexed(store: &(impl Lookup + ?Sized)) -> Result<bool, StoreError> {
    Ok(Indexed::read(store)? == Indexed::All)
}
