//! Remembers the outcomes of snapshots and backups. They take longer than a request may, so the client gets a *ticket*,
//! a number with which it asks for the outcome later.

use std::collections::BTreeMap;

use abide_rpc::proto::partition::{Empty, snapshot_reply::Kind as Answer};
use abide_snapshots::SnapshotRef;

/// The most tickets that are remembered. The oldest ones are dropped first.
const TICKETS_MAX: usize = 64;

/// What became of the snapshot or backup with a ticket.
pub(super) enum TicketState {
    Running,
    Done(SnapshotRef),
    Failed(String),
}

/// The latest tickets of this leader.
#[derive(Default)]
pub(super) struct Tickets(BTreeMap<u64, TicketState>);

impl Tickets {
    pub(super) fn set(&mut self, id: u64, ticket: TicketState) {
        self.0.insert(id, ticket);
        while self.0.len() > TICKETS_MAX {
            self.0.pop_first();
        }
    }

    pub(super) fn describe(&self, id: u64) -> Answer {
        match self.0.get(&id) {
            Some(TicketState::Running) => Answer::Running(Empty {}),
            Some(TicketState::Done(snapshot)) => Answer::Done(to_json(snapshot)),
            Some(TicketState::Failed(reason)) => Answer::Failed(reason.clone()),
            None => Answer::Failed("the partition has another leader now".to_owned()),
        }
    }
}

pub(super) fn to_json<T: serde::Serialize + ?Sized>(value: &T) -> bytes::Bytes {
    serde_json::to_vec(value).expect("plain fields always have a JSON form").into()
}
