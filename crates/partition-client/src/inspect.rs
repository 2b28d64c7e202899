//! Reads one invocation with its journal, and changes it on that basis. Start at [`PartitionClient::inspect`].

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use abide_service_protocol::replay::Recording;
use abide_service_protocol::{
    Await, Command, Notification, NotificationId, NotificationResult, ProtocolVersion, RawEntry,
};
use abide_state_machine::keys::{self, TimerKey, TimerKind};
use abide_state_machine::proto::{self as state, Status, command::Kind};
use abide_types::{AwakeableId, DeploymentId, InvocationId, Timestamp};
use bytes::Bytes;

use crate::api::{OperateOutcome, RouteError};
use crate::client::unexpected;
use crate::protocol::{Request, Response};
use crate::rows::{decode_entry, only_key, page_of};
use crate::scan::{ScanError, ScanRequest};
use crate::{PartitionClient, Stored};

/// Larger journals are not read completely.
pub const JOURNAL_BYTES_MAX: usize = 32 << 20;

/// An invocation and the end of its journal.
#[derive(Debug, Clone)]
pub struct Inspected {
    /// The invocation.
    pub stored: Stored,
    journal: Vec<RawEntry>,
}

/// Why a journal cannot be replayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NoRecording {
    /// It was deleted.
    #[error("the journal is no longer retained")]
    Purged,
    /// It exceeds [`JOURNAL_BYTES_MAX`].
    #[error("the journal is larger than 32 MiB")]
    TooLarge,
}

/// A command without a result.
pub(crate) struct OpenStep {
    pub(crate) command: Command,
    pub(crate) completion: u32,
    pub(crate) name: Option<String>,
    pub(crate) kind: &'static str,
}

impl PartitionClient {
    /// An invocation with up to `entries_max` of its last entries.
    pub async fn inspect(
        &self,
        id: InvocationId,
        entries_max: u32,
    ) -> Result<Option<Inspected>, ScanError> {
        let partition = self.partition_of(&id);
        let request = ScanRequest {
            attempts: true,
            ..page_of(vec![only_key(keys::invocation(&id))])
        };
        let now = Timestamp::from_system(abide_clock::times().expiry);
        let row = self.scan(partition, request).await?.rows.pop();
        let Some(Some(stored)) = row
            .map(|row| Stored::read(partition, row, now))
            .transpose()?
        else {
            return Ok(None);
        };
        // Entries never change, so these belong to the row even if others were added since.
        let length = stored.row.journal_length;
        let range =
            keys::journal(&id, length.saturating_sub(entries_max))..keys::journal(&id, length);
        let (mut journal, mut bytes) = (Vec::new(), 0);
        if range.start < range.end {
            self.for_each_row(partition, page_of(vec![range]), |row| {
                bytes += row.value.len();
                if JOURNAL_BYTES_MAX < bytes {
                    return Ok(ControlFlow::Break(()));
                }
                journal.push(decode_entry(partition, row.value)?);
                Ok(ControlFlow::Continue(()))
            })
            .await?;
        }
        Ok(Some(Inspected { stored, journal }))
    }

    /// Pins an invocation to another deployment, unless it runs or its journal has changed.
    pub async fn move_to(
        &self,
        stored: &Stored,
        to: DeploymentId,
    ) -> Result<OperateOutcome, RouteError> {
        let (info, row) = (&stored.info, &stored.row);
        let command = Kind::Move(state::Move {
            id: info.id.into(),
            incarnation: row.incarnation,
            journal_length: row.journal_length,
            from: row.pinned.clone().unwrap_or_default().deployment,
            to: Bytes::copy_from_slice(&to.0.to_be_bytes()),
            runs: false,
        });
        match self.ask(info.partition, Request::Propose(command)).await? {
            Response::OperateOutcome(outcome) => Ok(outcome),
            other => Err(unexpected(info.partition, &other)),
        }
    }

    /// Ends the next sleep of an invocation, or its delay. Returns whether it has one.
    pub async fn wake(&self, inspected: &Inspected) -> Result<bool, RouteError> {
        let Some(timer) = inspected.next_timer() else {
            return Ok(false);
        };
        let command = Kind::FireTimer(state::FireTimer {
            key: keys::timer(&timer),
        });
        self.propose(inspected.stored.info.partition, command)
            .await?;
        Ok(true)
    }
}

impl Inspected {
    /// What a replay needs. Requires all entries.
    pub fn recording(&self) -> Result<Recording, NoRecording> {
        let Stored { info, row, .. } = &self.stored;
        if self.journal.is_empty() && row.status() == Status::Completed {
            return Err(NoRecording::Purged);
        }
        if self.journal.len() != row.journal_length as usize {
            return Err(NoRecording::TooLarge);
        }
        let protocol = row
            .pinned
            .as_ref()
            .and_then(|pinned| pinned.protocol.try_into().ok());
        Ok(Recording {
            id: info.id,
            service: info.target.service.clone(),
            key: info.target.key.clone(),
            handler: info.target.handler.clone(),
            // A journal with only the input fits each version.
            protocol: (protocol.and_then(ProtocolVersion::from_number))
                .unwrap_or(ProtocolVersion::MIN),
            random_seed: row.random_seed,
            scope: row.flow.as_ref().map(|flow| flow.scope.clone()),
            limit_key: row.flow.as_ref().and_then(|flow| flow.limit_key.clone()),
            idempotency_key: row.idempotency_key.clone(),
            journal: self.journal.clone(),
        })
    }

    /// The awakeables for which the handler is known to wait. SDKs before protocol 7 tell that only when they suspend.
    pub fn awakeables(&self) -> Vec<AwakeableId> {
        let (invocation, results) = (self.stored.info.id, self.results());
        let open = self
            .awaited()
            .into_iter()
            .filter(|id| !results.contains_key(id));
        let signals = open.filter_map(|id| id.awakeable());
        signals
            .map(|signal| AwakeableId { invocation, signal })
            .collect()
    }

    /// Also true if an operator has paused it while no step was open, because a pause forgets what was awaited.
    pub fn may_await_awakeable(&self) -> bool {
        let row = &self.stored.row;
        let has_failed = row.last_failure.is_some() || row.paused_by.is_some();
        let is_hidden = row.status() == Status::Paused && !has_failed;
        !self.awakeables().is_empty() || (is_hidden && self.open_steps().is_empty())
    }

    /// Whether the entries have a notification.
    pub fn has_result(&self, id: &NotificationId) -> bool {
        self.results().contains_key(id)
    }

    pub(crate) fn awaited(&self) -> Vec<NotificationId> {
        let Stored { row, attempt, .. } = &self.stored;
        let tree = match row.status() {
            Status::Suspended => &row.awaiting,
            _ => &attempt.awaiting,
        };
        Await::decode(tree.clone())
            .map_or_else(|_| Vec::new(), |tree| tree.leaves().cloned().collect())
    }

    pub(crate) fn results(&self) -> BTreeMap<NotificationId, NotificationResult> {
        let entries = self.journal.iter().filter(|entry| entry.is_notification());
        let notifications = entries.filter_map(|entry| Notification::decode(entry).ok());
        notifications.map(|it| (it.id, it.result)).collect()
    }

    /// The open steps. Of a suspended handler, only those that it awaits.
    pub(crate) fn open_steps(&self) -> Vec<OpenStep> {
        let (results, awaited) = (self.results(), self.awaited());
        let is_suspended = self.stored.row.status() == Status::Suspended;
        let open = |entry: &RawEntry| {
            let command = Command::decode(entry).ok()?;
            let completion = match command {
                Command::Sleep { completion, .. } => completion,
                _ => entry.result_completion()?,
            };
            let id = NotificationId::Completion(completion);
            let is_open = !results.contains_key(&id) && (!is_suspended || awaited.contains(&id));
            is_open.then_some(OpenStep {
                command,
                completion,
                name: Some(entry.command_name()).filter(|name| !name.is_empty()),
                kind: entry.message_type()?.name(),
            })
        };
        self.journal
            .iter()
            .filter(|entry| entry.is_command())
            .filter_map(open)
            .collect()
    }

    pub(crate) fn next_timer(&self) -> Option<TimerKey> {
        let timer = |kind, due, completion_id| TimerKey {
            due,
            kind,
            invocation: self.stored.info.id,
            completion_id,
        };
        let row = &self.stored.row;
        match row.status() {
            Status::Completed => None,
            Status::Scheduled => Some(timer(TimerKind::Start, Timestamp(row.execute_at), 0)),
            _ => {
                let sleeps = self
                    .open_steps()
                    .into_iter()
                    .filter_map(|step| match step.command {
                        Command::Sleep { wake_up_at, .. } => {
                            Some(timer(TimerKind::Sleep, wake_up_at, step.completion))
                        }
                        _ => None,
                    });
                sleeps.min_by_key(|timer| timer.due)
            }
        }
    }

    /// Frees the journal.
    pub fn into_stored(self) -> Stored {
        self.stored
    }

    /// Whether it has a sleep or a delay that can be ended.
    pub fn can_wake(&self) -> bool {
        self.next_timer().is_some()
    }
}
