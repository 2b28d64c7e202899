//! Checks that each reference has all pieces of its value, and that each piece has the right count or is garbage.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message as _;

use super::{Check, CheckError, ensure};
use crate::journal::reads::{journal_rows, unpack_entries};
use crate::keys::{self, Table};
use crate::messages::outbox::value_of_message;
use crate::proto::{Promise, SharedValue, outcome::Outcome};
use crate::state::mutations::Waiting;
use crate::values::pieces::{PieceId, Use, children};

/// A piece without the bytes of its value, which together can exceed the memory of a node.
struct Outline {
    size: u64,
    children: Vec<PieceId>,
}

impl Check<'_> {
    pub(super) fn values(&mut self) -> Result<(), CheckError> {
        let pieces = self.outlines()?;
        let mut references = BTreeMap::<Bytes, u64>::new();
        for value in self.shared_values()? {
            let size = size_of(&pieces, &value.root);
            ensure!(size == Some(value.size), "the pieces of {value:?} have the size {size:?}");
            *references.entry(value.root).or_default() += 1;
        }
        for child in pieces.values().flat_map(|piece| &piece.children) {
            *references.entry(Bytes::copy_from_slice(child)).or_default() += 1;
        }
        let mut garbage = BTreeSet::new();
        for id in pieces.keys() {
            match (Use::read(self.store, id)?, references.remove(id)) {
                (Some(Use::References(counted)), Some(count)) if counted == count => {}
                (Some(Use::GarbageSince(since)), None) => _ = garbage.insert(keys::garbage(since, id)),
                (stored, count) => ensure!(false, "the piece {id:x?} has {count:?} references, and stores {stored:?}"),
            }
        }
        ensure!(references.is_empty(), "the pieces {references:x?} are missing");
        ensure!(self.rows(Table::PieceUse)?.len() == pieces.len(), "a count has no piece");
        let found: BTreeSet<_> = self.rows(Table::Garbage)?.into_keys().collect();
        ensure!(found == garbage, "the garbage is {found:x?} instead of {garbage:x?}");
        Ok(())
    }

    /// The outline of each piece, by its id.
    fn outlines(&mut self) -> Result<BTreeMap<Bytes, Outline>, CheckError> {
        let mut outlines = BTreeMap::new();
        self.store.scan(&keys::table_start(Table::Piece), &keys::table_end(Table::Piece), &mut |key, content| {
            let outline = Outline { size: content.len() as u64, children: children(&key[1..], content).to_vec() };
            outlines.insert(Bytes::copy_from_slice(&key[1..]), outline);
            ControlFlow::Continue(())
        })?;
        self.read += outlines.len();
        Ok(outlines)
    }

    /// The references of states, promises, messages, inboxes, results and journals.
    fn shared_values(&mut self) -> Result<Vec<SharedValue>, CheckError> {
        let mut values = Vec::new();
        for (key, row) in self.rows(Table::StateValue)? {
            let entry = self.store.get(&[&[Table::State as u8], &key[1..]].concat())?;
            ensure!(entry.is_some_and(|inline| inline.is_empty()), "the reference {key:x?} belongs to no state entry");
            values.push(SharedValue::decode(row).map_err(|error| CheckError::Violated(error.to_string()))?);
        }
        for row in self.rows(Table::Promise)?.into_values() {
            let promise = Promise::decode(row).map_err(|error| CheckError::Violated(error.to_string()))?;
            values.extend(promise.shared_outcome.map(|shared| *shared));
        }
        values.extend(self.rows(Table::Outbox)?.values().filter_map(value_of_message));
        let inboxes = self.rows(Table::Inbox)?;
        values.extend(inboxes.values().filter_map(Waiting::read).flat_map(Waiting::values));
        for (id, row) in &self.invocations {
            if let Some(value) = &row.shared_outcome {
                let outcome = row.outcome.as_ref().and_then(|stored| stored.outcome.as_ref());
                ensure!(
                    !matches!(outcome, Some(Outcome::Success(inline)) if !inline.is_empty()),
                    "{id} has two results"
                );
                values.push(SharedValue::clone(value));
            }
            // Journals without `shares_values` are skipped. If the flag were wrong, the counts would not match.
            for index in journal_rows(row).filter(|_| row.shares_values) {
                let entries = self.store.get(&keys::journal(id, index))?;
                values.extend(
                    unpack_entries(id, entries.unwrap_or_default())?
                        .filter_map(|entry| entry.shared.map(|value| *value)),
                );
            }
        }
        Ok(values)
    }
}

/// Returns the size of the value below the piece `id`, or `None` if a piece is missing.
fn size_of(pieces: &BTreeMap<Bytes, Outline>, id: &[u8]) -> Option<u64> {
    let piece = pieces.get(id)?;
    match piece.children.as_slice() {
        [] => Some(piece.size),
        children => children.iter().map(|child| size_of(pieces, child)).sum(),
    }
}
