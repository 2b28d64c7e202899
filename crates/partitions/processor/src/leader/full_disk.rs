//! Decides what a leader accepts while the disks of its log are full.
//!
//! The leader's records then use the reserve of these disks (see [`abide_log::Sequencer::lacks_space`]), which must
//! last until enough data is deleted. The leader therefore fires no timers, leaves the effects of attempts waiting, and
//! rejects requests that add data. It continues to delete what has expired.
//!
//! Commands that were already queued are committed first, because a deletion must not overtake a command that refers to
//! the deleted value.

use abide_partition_client::protocol::Request;
use abide_state_machine::proto::{Operation, StreamOperation, command::Kind};

use crate::event::Event;

/// Whether the leader must reject an event while the disks are full. The sender tries again.
pub(super) fn adds_data(event: &Event) -> bool {
    match event {
        Event::Request(request, _) => request_adds_data(request),
        Event::Deliveries(_) => true,
        Event::DeliveryAcks(_) | Event::Attempts(_) | Event::Heartbeats(_) => false,
    }
}

fn request_adds_data(request: &Request) -> bool {
    match request {
        Request::Propose(command) => !deletes(command),
        Request::Attach(_)
        | Request::Output(_)
        | Request::Get(_)
        | Request::ReadStream(_)
        | Request::Summarize(_)
        | Request::ConcurrencyState => false,
        // Heartbeats must be accepted, or the leader would remove their instances.
        Request::ChangeInstance(_) => false,
        _ => true,
    }
}

fn deletes(command: &Kind) -> bool {
    match command {
        // A kill is accepted too, because an invocation can be purged only after it has ended.
        Kind::Operate(operate) => {
            matches!(operate.operation(), Operation::Kill | Operation::Purge | Operation::PurgeJournal)
        }
        Kind::MutateState(change) => change.entries.is_empty(),
        Kind::MutateEntry(change) => change.value.is_none(),
        Kind::ChangeStream(change) => change.operation() == StreamOperation::Delete,
        _ => false,
    }
}
