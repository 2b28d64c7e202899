//! Keeps the code version with which an invocation began. Start at [`next_pin`].
//!
//! A handler branches on the version, so a journal replays only with the version under which it was written. The pin of
//! its first step therefore decides, also if it has no version. For example, an order that began before its service
//! declared version 2 still has none after it is resumed on another deployment.

use abide_types::Feature;

use crate::journal::reads::StoredEntry;
use crate::proto::Pinned;
use crate::term::Term;

/// The pin to store for one that a leader has `proposed`, if the journal was so far written under `earlier`.
///
/// The leader cannot decide this: the first entry may be applied between its read of the row and its command.
pub(crate) fn next_pin(proposed: Pinned, earlier: Option<&Pinned>) -> Pinned {
    let code_version = earlier.map_or(proposed.code_version, |earlier| earlier.code_version);
    Pinned { code_version, ..proposed }
}

/// Removes the header with the version from the input that begins a new journal. Otherwise a client could choose the
/// branch of a handler, and a handler that forwards its headers would pass its own version to another service.
pub(crate) fn remove_header(term: Term, input: &mut StoredEntry) {
    if !Feature::CodeVersions.is_in(term.version) {
        return;
    }
    let length = input.rest.payload.len();
    input.rest.remove_code_version();
    if let Some(value) = &mut input.shared {
        // The headers precede the value.
        let removed = length - input.rest.payload.len();
        value.offset = value.offset.saturating_sub(removed as u32);
    }
}
