//! Names what a salvage has lost, in the words of users.

use abide_types::InvocationId;

use crate::keys::{self, Table};
use crate::proto::{Invocation, Target};

/// Something that users had stored, and that is gone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Loss {
    /// The kind of thing that is lost.
    pub kind: LossKind,
    /// Identifies the lost thing, such as `Cart/ada: items` or the id of an invocation.
    pub name: String,
}

/// The kinds of losses. [`LossKind::consequence`] explains each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "explained by `consequence`")]
pub enum LossKind {
    State,
    Invocation,
    Progress,
    Result,
    Journal,
    Promise,
    Waiter,
    StateChange,
    Message,
    Position,
    Schedule,
    Instance,
    Pause,
    Stream,
}

impl LossKind {
    /// The name of the kind in the output of commands.
    pub fn name(self) -> &'static str {
        match self {
            Self::State => "state",
            Self::Invocation => "invocation",
            Self::Progress => "progress",
            Self::Result => "result",
            Self::Journal => "journal",
            Self::Promise => "promise",
            Self::Waiter => "waiter",
            Self::StateChange => "state-change",
            Self::Message => "message",
            Self::Position => "position",
            Self::Schedule => "schedule",
            Self::Instance => "instance",
            Self::Pause => "pause",
            Self::Stream => "stream",
        }
    }

    /// What the loss means for users.
    pub fn consequence(self) -> &'static str {
        match self {
            Self::State => "the entry is deleted",
            Self::Invocation => "it is deleted; cancel its callers",
            Self::Progress => "the invocation fails",
            Self::Result => "the result becomes a failure",
            Self::Journal => "the journal of the completed invocation is deleted",
            Self::Promise => "the promise is pending again; cancel the handlers that wait for it",
            Self::Waiter => "a handler that waits for it gets no answer; cancel that handler",
            Self::StateChange => "a change of the state that waited for the key is not made",
            Self::Message => "a call or an answer does not arrive",
            Self::Position => "the latest messages or records of this sender can take effect again",
            Self::Schedule => "the schedule is deleted; create it again",
            Self::Instance => "the instance has to register again",
            Self::Pause => "the queue is no longer paused",
            Self::Stream => "the stream is deleted",
        }
    }
}

impl Loss {
    /// A loss of an invocation whose row remains.
    pub(super) fn of_invocation(kind: LossKind, id: &InvocationId, row: &Invocation) -> Self {
        let handler = row.target.as_ref().map(Target::name).unwrap_or_default();
        let name = format!("{id} of {handler}");
        Self { kind, name }
    }

    /// Describes what is lost with the row that had this key. Returns `None` if the row can be derived from others.
    /// Also returns `None` for a part of something, such as a journal, whose loss is reported for the whole.
    pub(super) fn of_row(key: &[u8]) -> Option<Self> {
        let is = |table: Table| key.first() == Some(&(table as u8));
        let id = || Some(InvocationId::from_bytes(key.get(1..=InvocationId::LENGTH)?)?.to_string());
        let object = || keys::parse_object(key).map(|object| format!("{}/{}", object.service, object.key));
        let entry = || {
            let name = String::from_utf8_lossy(keys::parse_object(key)?.rest);
            Some(format!("{}: {name}", object()?))
        };
        let (kind, name) = match () {
            () if is(Table::State) || is(Table::StateValue) => (LossKind::State, entry()?),
            () if is(Table::Invocation) => (LossKind::Invocation, id()?),
            () if is(Table::Promise) => (LossKind::Promise, entry()?),
            () if is(Table::PromiseWaiter) => (LossKind::Waiter, format!("a promise of {}", object()?)),
            () if is(Table::Sink) => (LossKind::Waiter, id()?),
            () if is(Table::Inbox) => (LossKind::StateChange, object()?),
            () if is(Table::Outbox) => (LossKind::Message, format!("to partition {}", keys::parse_outbox(key)?.0)),
            () if is(Table::Inbound) => (LossKind::Position, format!("partition {}", keys::parse_inbound(key)?)),
            () if is(Table::Producer) => (LossKind::Position, format!("producer {}", key[1..].escape_ascii())),
            () if is(Table::Schedule) => (LossKind::Schedule, id()?),
            () if is(Table::Instance) => {
                let (service, id) = keys::parse_instance(key)?;
                (LossKind::Instance, format!("{service}: {id}"))
            }
            () if is(Table::Queue) => (LossKind::Pause, keys::parse_queue(key)?.to_string()),
            () if is(Table::Stream) => (LossKind::Stream, "one whose path is lost too".to_owned()),
            () => return None,
        };
        Some(Self { kind, name })
    }
}
