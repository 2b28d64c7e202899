//! Decides whether an invocation runs without the secret headers that a restore has lost. Start at [`are_accepted`].
//!
//! The first attempt without them pauses the invocation. Only an operator ends a pause, so its event is the consent for
//! all later attempts. That needs no command of its own, and therefore works with the backups of all versions.

use std::ops::ControlFlow;

use abide_invoker::api::Attempt;
use abide_service_protocol::ErrorCode;
use abide_state_machine::proto::{JournalEvent, journal_event::Kind};
use abide_state_machine::{EVENTS_MAX, keys};
use abide_types::Timestamp;
use prost::Message as _;

use crate::leader::partition::Partition;

/// The documented code of an attempt that lacks its secret headers.
pub(super) const CODE: &str = ErrorCode::Rt0026.as_str();

/// Whether the attempt may run if headers are lost. Its invocation has had `event_count` events.
///
/// In a cluster that was not restored, no header is lost: a value that cannot be decrypted only looks encrypted.
pub(super) fn are_accepted(partition: &Partition<'_>, attempt: &Attempt, event_count: u32) -> bool {
    let Some(restored_at) = partition.context.restored_at() else {
        return true;
    };
    let Some(secret_headers) = partition.context.invoker.secret_headers().filter(|_| event_count > 0) else {
        return false;
    };
    let tails = attempt.large_values.values().map(|value| &value.tail);
    if !attempt.journal.iter().chain(tails).any(|entry| secret_headers.has_lost_header(entry)) {
        return false;
    }
    let mut events = Vec::new();
    let from = keys::events_of(&attempt.invocation);
    let scanned = partition.store.scan(&from, &keys::prefix_end(&from), &mut |_, row| {
        events.extend(JournalEvent::decode(row.clone()).ok());
        ControlFlow::Continue(())
    });
    // If the events are damaged, another pause is the safe result.
    scanned.is_ok() && has_paused(&events, event_count, restored_at)
}

/// `events` are the last ones of `event_count`, oldest first.
fn has_paused(events: &[JournalEvent], event_count: u32, restored_at: Timestamp) -> bool {
    let is_pause =
        |event: &JournalEvent| matches!(&event.kind, Some(Kind::Paused(failure)) if failure.documented_code == CODE);
    // So many events since the restore have displaced the pause that preceded them.
    let is_displaced = event_count > EVENTS_MAX && events.first().is_some_and(|oldest| oldest.at > restored_at.0);
    is_displaced || events.iter().any(is_pause)
}

#[cfg(test)]
mod tests {
    use abide_state_machine::proto::AttemptFailure;

    use super::*;

    const RESTORED_AT: Timestamp = Timestamp(1000);

    fn pause(at: u64, code: &str) -> JournalEvent {
        let failure = AttemptFailure { documented_code: code.to_owned(), ..Default::default() };
        JournalEvent { at, kind: Some(Kind::Paused(failure)), ..Default::default() }
    }

    #[test]
    fn only_a_pause_for_the_headers_counts() {
        assert!(!has_paused(&[pause(2000, "")], 1, RESTORED_AT));
        assert!(has_paused(&[pause(2000, CODE), pause(3000, "RT0007")], 2, RESTORED_AT));
    }

    #[test]
    fn the_consent_outlasts_its_event() {
        let events = |at| vec![pause(at, "RT0007"); EVENTS_MAX as usize];
        assert!(has_paused(&events(2000), EVENTS_MAX + 1, RESTORED_AT));
        assert!(!has_paused(&events(500), EVENTS_MAX + 1, RESTORED_AT));
    }
}
