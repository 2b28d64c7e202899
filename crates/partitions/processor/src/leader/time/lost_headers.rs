//! Pauses the schedules whose secret headers a restore has lost. Start at [`LostHeaders::run`].
//!
//! The leader first pauses such a schedule with a note, and then removes the unreadable values from it. A resume
//! therefore runs it without them. The row shows which change is next, so another leader can continue.

use std::ops::ControlFlow;

use abide_encryption::SecretHeaders;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{Batch, ChangeSchedule, Schedule, change_schedule::Change, command::Kind};
use abide_state_machine::{Store, StoreError};
use prost::Message as _;

use crate::leader::proposals::{Callback, Proposals};
use crate::node::context::Context;

/// The beginning of the note of the pause.
const NOTE: &str = "the restore of a backup has lost these headers";

/// Whether the leader has to search its schedules.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum LostHeaders {
    /// The leader is new, or has applied a change since its last search.
    #[default]
    Unknown,
    /// It has proposed changes.
    Changing,
    /// No schedule has a lost header.
    Absent,
}

impl LostHeaders {
    /// Notes a record that is being applied.
    pub(crate) fn on_record(&mut self, batch: &Batch) {
        let has_change = || batch.commands.iter().any(|command| matches!(command.kind, Some(Kind::ChangeSchedule(_))));
        if *self == Self::Changing && has_change() {
            *self = Self::Unknown;
        }
    }

    /// Proposes the next change of each schedule with a lost header. Call it before timers fire.
    pub(crate) fn run(
        &mut self,
        context: &Context,
        store: &dyn Store,
        proposals: &mut Proposals<'_>,
    ) -> Result<(), StoreError> {
        if *self != Self::Unknown {
            return Ok(());
        }
        let mut changes = Vec::new();
        if context.restored_at().is_some()
            && let Some(secret_headers) = context.invoker.secret_headers()
        {
            let table = Table::Schedule;
            store.scan(&keys::table_start(table), &keys::table_end(table), &mut |_, row| {
                // A damaged row is skipped here. It stops the partition when it is used.
                let schedule = Schedule::decode(row.clone()).ok();
                changes.extend(schedule.and_then(|schedule| next_change(schedule, secret_headers)));
                ControlFlow::Continue(())
            })?;
        }
        *self = if changes.is_empty() { Self::Absent } else { Self::Changing };
        for change in changes {
            proposals.propose(Kind::ChangeSchedule(Box::new(change)), Callback::None);
        }
        Ok(())
    }
}

/// `None` if the schedule has all its headers. The change does nothing if a client has changed the schedule first.
fn next_change(schedule: Schedule, secret_headers: &SecretHeaders) -> Option<ChangeSchedule> {
    let mut definition = schedule.definition?;
    let lost = definition.headers.extract_if(.., |header| secret_headers.is_lost(&header.key, &header.value));
    let names: Vec<String> = lost.map(|header| header.key).collect();
    if names.is_empty() {
        return None;
    }
    let change = if schedule.note.contains(NOTE) {
        Change::Put(definition)
    } else {
        let note = format!("{NOTE}: {}; set them again, or resume without them", names.join(", "));
        Change::Pause(if schedule.note.is_empty() { note } else { format!("{}; {note}", schedule.note) })
    };
    let expected_version = Some(schedule.version);
    Some(ChangeSchedule { name: schedule.name, expected_version, change: Some(change), ..Default::default() })
}

#[cfg(test)]
mod tests {
    use abide_state_machine::proto::{Pair, ScheduleDefinition};

    use super::*;

    fn definition(headers: &[(&str, &str)]) -> ScheduleDefinition {
        let headers = headers.iter().map(|(key, value)| Pair { key: (*key).to_owned(), value: (*value).to_owned() });
        ScheduleDefinition { headers: headers.collect(), ..Default::default() }
    }

    #[test]
    fn a_schedule_is_paused_before_it_loses_the_header() {
        let next = |note: &str, definition| {
            let schedule =
                Schedule { note: note.to_owned(), definition: Some(definition), version: 3, ..Default::default() };
            let change = next_change(schedule, &SecretHeaders::default())?;
            assert_eq!(change.expected_version, Some(3));
            change.change
        };
        let restored = definition(&[("accept", "*/*"), ("authorization", "abide-sealed.1.unknown")]);
        let readable = definition(&[("accept", "*/*")]);
        let Some(Change::Pause(note)) = next("audit", restored.clone()) else {
            panic!("the schedule is not paused first");
        };
        assert!(note.starts_with("audit; ") && note.contains("authorization"), "{note}");
        assert_eq!(next(&note, restored), Some(Change::Put(readable.clone())));
        assert_eq!(next("", readable), None);
    }
}
