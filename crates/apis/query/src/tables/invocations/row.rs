//! An invocation as the tables see it. Start at [`read`].

use std::fmt::Display;
use std::sync::{Arc, OnceLock};

use abide_access::{Handler, Visible};
use abide_partition_client::scan::{AttemptInfo, ScanPage};
use abide_schema::Schema;
use abide_state_machine::proto::{self as state, Status, outcome::Outcome};
use abide_state_machine::{Brief, keys};
use abide_types::{ConcurrencyScope, DeploymentId, InvocationId, QueueId, SubscriptionId, Timestamp};
use bytes::Bytes;
use prost::Message as _;

use crate::column::Cell;
use crate::json::AwaitedFuture;
use crate::provider::malformed;

/// An invocation and its attempts.
pub(crate) struct Row {
    pub(crate) id: InvocationId,
    pub(crate) invocation: Brief<Bytes>,
    /// From the leader if the invocation is invoked; only the last failure if it is paused.
    pub(super) attempt: Option<Box<AttemptInfo>>,
    /// The SDK of the deployment of its last attempt.
    pub(super) last_server: Option<String>,
    whole: OnceLock<Result<Box<state::Invocation>, String>>,
}

pub(crate) fn read(page: ScanPage, schema: &Arc<Schema>) -> Result<Vec<Row>, String> {
    let now = Timestamp::from_system(abide_clock::times().expiry);
    let mut rows = Vec::with_capacity(page.rows.len());
    for row in page.rows {
        let id = keys::parse_invocation(&row.key).ok_or_else(|| malformed("invocation id"))?;
        let invocation = Brief::read(row.value).map_err(|error| damage(id, &error))?;
        // Its row is only kept to recognize duplicates.
        if invocation.is_forgotten(now) {
            continue;
        }
        let mut row = Row { id, invocation, attempt: row.attempt, last_server: None, whole: OnceLock::new() };
        if row.invocation.status == Status::Paused && row.attempt.is_none() {
            let failure = row.whole()?.last_failure.as_deref().cloned();
            row.attempt =
                failure.map(|failure| Box::new(AttemptInfo { failure: Some(failure), ..AttemptInfo::default() }));
        }
        row.last_server = row.last_deployment().and_then(|id| schema.deployment(id)?.sdk_version.clone());
        rows.push(row);
    }
    Ok(rows)
}

pub(crate) fn is_visible(row: &mut Row, visible: &Visible) -> bool {
    let invocation = &row.invocation;
    visible.covers(Handler {
        service: invocation.service(),
        handler: Some(invocation.handler()),
        scope: invocation.scope(),
    })
}

fn damage(id: InvocationId, error: &dyn Display) -> String {
    malformed(&format!("invocation {id} ({error})"))
}

impl Row {
    /// Makes a cell of fields that the brief row lacks. The first one decodes the whole row.
    pub(crate) fn cell<'a, T: Into<Cell<'a>>>(&'a self, value: impl FnOnce(&'a state::Invocation) -> T) -> Cell<'a> {
        match self.whole() {
            Ok(whole) => value(whole).into(),
            Err(damage) => Cell::Damaged(damage),
        }
    }

    fn whole(&self) -> Result<&state::Invocation, &str> {
        let decode = || match state::Invocation::decode(self.invocation.row().clone()) {
            Ok(whole) => Ok(Box::new(whole)),
            Err(error) => Err(damage(self.id, &error)),
        };
        self.whole.get_or_init(decode).as_deref().map_err(String::as_str)
    }

    pub(super) fn target(&self) -> String {
        let service = self.invocation.service();
        let handler = self.invocation.handler();
        match self.invocation.key() {
            Some(key) => [service, "/", key, "/", handler].concat(),
            None => [service, "/", handler].concat(),
        }
    }

    pub(super) fn status(&self) -> &'static str {
        match (self.invocation.status, &self.attempt) {
            (Status::Invoked, Some(attempt)) if attempt.in_flight => "running",
            (Status::Invoked, Some(attempt)) if attempt.started > 0 => "backing-off",
            (Status::Invoked, _) if self.is_queued() => "pending",
            (Status::Invoked, _) => "ready",
            (Status::Inboxed, _) => "pending",
            (Status::Scheduled, _) => "scheduled",
            (Status::Suspended, _) => "suspended",
            (Status::Paused, _) => "paused",
            (Status::Completed, _) => "completed",
        }
    }

    pub(super) fn durable_status(&self) -> &'static str {
        match self.invocation.status {
            Status::Inboxed => "inboxed",
            Status::Invoked if self.is_queued() => "inboxed",
            Status::Invoked => "invoked",
            Status::Scheduled => "scheduled",
            Status::Suspended => "suspended",
            Status::Paused => "paused",
            Status::Completed => "completed",
        }
    }

    /// The queue of an invocation with a scope.
    pub(crate) fn queue(&self) -> Option<QueueId> {
        let scope = self.invocation.scope()?.to_owned();
        let limit_key = self.invocation.limit_key().map(str::to_owned);
        Some(ConcurrencyScope { scope, limit_key }.queue(self.invocation.service()))
    }

    pub(super) fn failure(&self) -> Option<&state::AttemptFailure> {
        self.attempt.as_ref()?.failure.as_ref()
    }

    pub(super) fn related(&self) -> Option<&state::RelatedCommand> {
        self.failure()?.related_command.as_ref()
    }

    /// Whether it waits for its first attempt in the queue of its scope. Such an invocation is
    /// stored as invoked.
    pub(crate) fn is_queued(&self) -> bool {
        self.invocation.status == Status::Invoked
            && self.invocation.scope().is_some()
            && self.invocation.deployment().is_none()
            && self.attempt.as_ref().is_some_and(|attempt| attempt.started == 0 && !attempt.in_flight)
    }

    /// When it left its queue for the first attempt; 0 if it still waits.
    pub(crate) fn first_attempt_at(&self) -> u64 {
        if self.is_queued() { 0 } else { self.invocation.running_at }
    }

    /// When it started to wait. An invocation with a scope waits from its creation.
    pub(super) fn inboxed_at(&self) -> u64 {
        let invocation = &self.invocation;
        match invocation.scope() {
            Some(_) if invocation.inboxed_at == 0 && invocation.execute_at == 0 => invocation.created_at,
            _ => invocation.inboxed_at,
        }
    }

    pub(crate) fn started(&self) -> Option<&AttemptInfo> {
        self.attempt.as_deref().filter(|attempt| attempt.started > 0)
    }

    pub(super) fn has_journal(&self) -> bool {
        self.invocation.journal_length > 0
    }

    pub(crate) fn last_deployment(&self) -> Option<DeploymentId> {
        self.started()?.deployment
    }

    pub(super) fn live_waits(&self) -> Option<AwaitedFuture> {
        AwaitedFuture::read(&self.attempt.as_ref()?.awaiting)
    }
}

pub(super) fn invoked_by(whole: &state::Invocation) -> &str {
    if !whole.invoked_by.is_empty() {
        "service"
    } else if subscription(whole).is_some() {
        "subscription"
    } else if !whole.restarted_from.is_empty() {
        "restart_as_new"
    } else {
        "ingress"
    }
}

/// The id of the subscription that created it.
pub(super) fn subscription(whole: &state::Invocation) -> Option<String> {
    // Empty for records that a client has sent.
    let text = whole.subscription.as_ref().filter(|text| !text.is_empty())?;
    // The id is stored as text in one of two formats.
    match text.parse::<SubscriptionId>() {
        Ok(id) => Some(id.to_string()),
        Err(_) => Some(text.clone()),
    }
}

pub(super) fn caller(whole: &state::Invocation) -> Option<&state::Target> {
    whole.invoked_by_target.as_deref()
}

/// What a suspended invocation waits for.
pub(super) fn waits(whole: &state::Invocation) -> Option<AwaitedFuture> {
    (whole.status() == Status::Suspended).then(|| AwaitedFuture::read(&whole.awaiting))?
}

pub(crate) fn failure_of(whole: &state::Invocation) -> Option<&state::Failure> {
    match whole.outcome.as_ref()?.outcome.as_ref()? {
        Outcome::Failure(failure) => Some(failure),
        Outcome::Success(_) => None,
    }
}
