//! What a check knows about an invocation besides its journal. Start at [`Facts`].

use abide_service_protocol::cause::cause_of;
use abide_service_protocol::replay::{ExportError, Recording, Verdict};
use abide_types::{HandlerKind, ServiceKind};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// What only the cluster knows about an invocation. Exports contain it, so its fields keep their names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Facts {
    /// Whether the invocation has completed.
    pub is_completed: bool,
    /// Whether the invocation is pinned to a deployment and a protocol version.
    pub is_pinned: bool,
    /// The type that the handler had when it was called.
    pub handler_type: HandlerType,
    /// Whether the handler replays its journal at the invocation's own deployment.
    pub can_replay: bool,
    /// Whether the handler may still need a named signal or the result of an awakeable.
    pub may_await_signal: bool,
    /// The cause with which the last attempt has failed, if other code than the checked one has run it.
    pub failure_cause: Option<String>,
    /// The index of the first entry from which an export has removed a secret header.
    pub first_removed_header: Option<u32>,
}

/// The kinds of a service and its handler, such as `object/shared`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandlerType(String);

impl HandlerType {
    /// The type of a handler in a service.
    pub fn new(service: ServiceKind, handler: HandlerKind) -> Self {
        let service = match service {
            ServiceKind::Service => "service",
            ServiceKind::VirtualObject => "object",
            ServiceKind::Workflow => "workflow",
        };
        let handler = match handler {
            HandlerKind::Plain => "plain",
            HandlerKind::Exclusive => "exclusive",
            HandlerKind::Shared => "shared",
            HandlerKind::Workflow => "run",
        };
        Self(format!("{service}/{handler}"))
    }
}

impl Facts {
    /// The export of an invocation with these facts.
    pub fn to_export(&self, recording: &Recording) -> String {
        recording.to_export_with(Some(json!(self)))
    }

    /// Reads an export. Those of version 0.6 and earlier have no facts.
    pub fn from_export(json: &str) -> Result<(Recording, Option<Self>), ExportError> {
        let (recording, facts) = Recording::from_export_with_facts(json)?;
        Ok((recording, facts.map(serde_json::from_value).transpose()?))
    }

    /// Whether an error after the last recorded step says nothing against the checked code, because the invocation has
    /// ended or already fails in that way. Any other error can mean that the code cannot read the last result.
    pub fn excuses_failure(&self, message: &str) -> bool {
        self.is_completed || self.failure_cause == Some(cause_of(message))
    }

    /// Whether a replay may have had this verdict only because the handler lacked a secret header.
    pub fn may_be_due_to_removed_header(&self, verdict: &Verdict) -> bool {
        self.first_removed_header.is_some_and(|removed| match verdict {
            Verdict::Incompatible(difference) => difference.step >= removed,
            Verdict::OtherResult(_) => !self.is_completed,
            // A handler reads only the headers of its input, which is the first entry.
            Verdict::FailsAfterwards(_, message) => removed == 0 && !self.excuses_failure(message),
            Verdict::Unknown(_) => removed == 0,
            Verdict::Compatible | Verdict::Unchecked | Verdict::Escaped(_) => false,
        })
    }
}
