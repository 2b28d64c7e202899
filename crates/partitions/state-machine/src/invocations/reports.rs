//! Tells the leader when the [`Trouble`] or the [`Resting`] of an invocation changes.
//!
//! Both follow from the row. A transaction notes them when it loads a row, and compares them when it saves it, so that
//! no command has to report them. Start at [`Transaction::report_row`].

use std::collections::BTreeMap;

use abide_types::InvocationId;

use super::resting::Resting;
use crate::action::{Action, Trouble};
use crate::apply::Transaction;
use crate::proto::Invocation;

/// A former and a new value.
type Change<T> = (Option<Box<T>>, Option<Box<T>>);

impl Transaction<'_> {
    /// Remembers what the leader knows about a loaded row.
    pub(crate) fn note_row(&self, id: &InvocationId, row: &Invocation) {
        let mut reported = self.reported.borrow_mut();
        reported.troubles.extend(Trouble::of(row).map(|trouble| (*id, trouble)));
        reported.resting.extend(Resting::of(row).map(|resting| (*id, resting)));
    }

    /// Reports what has changed since the row was last loaded or saved. `row` is `None` if it is being deleted.
    pub(crate) fn report_row(&mut self, id: &InvocationId, row: Option<&Invocation>) {
        let reported = self.reported.get_mut();
        if let Some((from, to)) = replace(&mut reported.troubles, id, row.and_then(Trouble::of)) {
            self.actions.push(Action::TroubleChanged { id: *id, from, to });
        }
        if let Some((from, to)) = replace(&mut reported.resting, id, row.and_then(Resting::of)) {
            self.actions.push(Action::RestingChanged { id: *id, from, to });
        }
    }
}

/// Sets the value of `id`. Returns `None` if that changes nothing.
fn replace<T: Clone + PartialEq>(
    known: &mut BTreeMap<InvocationId, T>,
    id: &InvocationId,
    to: Option<T>,
) -> Option<Change<T>> {
    let from = match &to {
        Some(value) => known.insert(*id, value.clone()),
        None => known.remove(id),
    };
    (from != to).then(|| (from.map(Box::new), to.map(Box::new)))
}
