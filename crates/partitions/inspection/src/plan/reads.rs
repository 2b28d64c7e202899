//! Finds the reads in a journal that would now give another value. Start at [`Planner::changes`].
//!
//! A repair replays what its handler has read. For example, a loan has seen that it was not withdrawn, and would pay
//! although it was withdrawn after its failure. The handler's own writes do not count as changes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use abide_partition_client::Stored;
use abide_partition_client::rows::{decode_entry, described_page_of, page_of};
use abide_partition_client::scan::ScanError;
use abide_service_protocol::proto::{GetEagerStateCommand, GetEagerStateKeysCommand, get_eager_state_command};
use abide_service_protocol::{Command, Notification, NotificationId, NotificationResult, RawEntry};
use abide_state_machine::proto::{Promise, Status};
use abide_state_machine::{VERSION, attach_target_id, keys};
use abide_types::{InvocationId, ServiceKeys};
use bytes::Bytes;
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_128;

use super::planner::Planner;
use super::steps::beginning;

/// A read that would now give another value.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) step: u32,
    /// Such as `the promise 'withdrawn'`.
    pub(super) what: String,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    State(Bytes),
    Names,
    Promise(String),
    Output(InvocationId),
}

#[derive(Debug, PartialEq, Eq)]
enum Value {
    Absent,
    /// A promise or an output, which cannot change any more.
    Completed,
    Hash(u128),
    Names(BTreeSet<Bytes>),
}

#[derive(Default)]
struct Reads {
    /// The step that has first read a subject, and its value as the handler has left it.
    known: BTreeMap<Subject, (u32, Value)>,
    /// The reads without a result, by their completion ids.
    open: BTreeMap<u32, (u32, Subject)>,
    length: u32,
}

impl Planner<'_> {
    /// The changes since the handler has read its state, or has peeked at promises and outputs. The earliest step first.
    pub(super) async fn changes(&self, stored: &Stored) -> Result<Vec<Change>, ScanError> {
        let info = &stored.info;
        let mut reads = Reads::default();
        let range = keys::journal(&info.id, 0)..keys::journal(&info.id, stored.row.journal_length);
        let visited = self.client.for_each_row(info.partition, page_of(vec![range]), |row| {
            reads.add(&decode_entry(info.partition, row.value)?, self.client.service_keys());
            Ok(ControlFlow::Continue(()))
        });
        visited.await?;
        let mut changes = Vec::new();
        for (subject, (step, value)) in reads.known {
            if value != Value::Completed && value != self.value_now(stored, &subject).await? {
                changes.push(Change { step, what: subject.describe() });
            }
        }
        changes.sort_by_key(|change| change.step);
        Ok(changes)
    }

    async fn value_now(&self, Stored { info, row, .. }: &Stored, subject: &Subject) -> Result<Value, ScanError> {
        let service = keys::service_in(row.concurrency_scope.as_deref(), &info.target.service);
        let key = info.target.key.as_deref().unwrap_or_default();
        let is_completed = match subject {
            Subject::State(name) => {
                let value = self.client.row(info.partition, keys::state(&service, key, name)).await?;
                return Ok(value.map_or(Value::Absent, |value| Value::of(&value)));
            }
            Subject::Names => {
                let prefix = keys::state_of(&service, key);
                let request = described_page_of(vec![prefix.clone()..keys::prefix_end(&prefix)]);
                let mut names = BTreeSet::new();
                let visited = self.client.for_each_row(info.partition, request, |row| {
                    names.insert(Bytes::copy_from_slice(&row.key[prefix.len()..]));
                    Ok(ControlFlow::Continue(()))
                });
                visited.await?;
                return Ok(Value::Names(names));
            }
            Subject::Promise(name) => {
                let row = self.client.row(info.partition, keys::promise(&service, key, name)).await?;
                row.is_some_and(|row| Promise::decode(row).ok().is_none_or(|promise| promise.outcome.is_some()))
            }
            Subject::Output(id) => self.read(*id).await?.is_none_or(|stored| stored.row.status() == Status::Completed),
        };
        Ok(if is_completed { Value::Completed } else { Value::Absent })
    }
}

impl Subject {
    /// Copies the name, which would otherwise keep a whole page of the journal in memory.
    fn state(name: &[u8]) -> Self {
        Self::State(Bytes::copy_from_slice(name))
    }

    fn describe(&self) -> String {
        match self {
            Self::State(name) => format!("the state '{}'", beginning(&String::from_utf8_lossy(name))),
            Self::Names => "the list of its state's names".to_owned(),
            Self::Promise(name) => format!("the promise '{}'", beginning(name)),
            Self::Output(id) => format!("the output of {id}"),
        }
    }
}

impl Value {
    fn of(value: &[u8]) -> Self {
        Self::Hash(xxh3_128(value))
    }
}

impl Reads {
    fn add(&mut self, entry: &RawEntry, keys: ServiceKeys) {
        if entry.is_command() {
            self.add_command(entry, keys);
        } else if let Ok(notification) = Notification::decode(entry)
            && let NotificationId::Completion(completion) = notification.id
            && let Some((step, subject)) = self.open.remove(&completion)
        {
            let value = match (&subject, notification.result) {
                (_, NotificationResult::Void) => Value::Absent,
                (_, NotificationResult::StateKeys(names)) => Value::Names(names.into_iter().collect()),
                (Subject::State(_), NotificationResult::Value(value)) => Value::of(&value),
                _ => Value::Completed,
            };
            self.known.entry(subject).or_insert((step, Value::Absent)).1 = value;
        }
        self.length += 1;
    }

    fn add_command(&mut self, entry: &RawEntry, keys: ServiceKeys) {
        match Command::decode(entry) {
            Ok(Command::GetEagerState) => {
                let read = GetEagerStateCommand::decode(entry.payload.clone()).unwrap_or_default();
                let value = match read.result {
                    Some(get_eager_state_command::Result::Value(value)) => Value::of(&value.content),
                    _ => Value::Absent,
                };
                self.saw(Subject::state(&read.key), value);
            }
            Ok(Command::GetEagerStateKeys) => {
                let read = GetEagerStateKeysCommand::decode(entry.payload.clone()).unwrap_or_default();
                self.saw(Subject::Names, Value::Names(read.value.into_iter().flat_map(|names| names.keys).collect()));
            }
            Ok(Command::GetLazyState { key, completion }) => self.ask(completion, Subject::state(&key)),
            Ok(Command::GetLazyStateKeys { completion }) => self.ask(completion, Subject::Names),
            Ok(Command::PeekPromise { key, completion } | Command::GetPromise { key, completion }) => {
                self.ask(completion, Subject::Promise(key));
            }
            Ok(Command::CompletePromise { key, .. }) => self.saw(Subject::Promise(key), Value::Completed),
            Ok(
                Command::GetInvocationOutput { target, completion } | Command::AttachInvocation { target, completion },
            ) => {
                self.ask(completion, Subject::Output(attach_target_id(&target, VERSION, keys)));
            }
            Ok(Command::SetState { key, value }) => self.write(&key, Value::of(&value)),
            Ok(Command::ClearState { key }) => self.write(&key, Value::Absent),
            Ok(Command::ClearAllState) => self.clear(),
            _ => {}
        }
    }

    fn ask(&mut self, completion: u32, subject: Subject) {
        self.open.insert(completion, (self.length, subject));
    }

    fn saw(&mut self, subject: Subject, value: Value) {
        self.known.entry(subject).or_insert((self.length, Value::Absent)).1 = value;
    }

    fn write(&mut self, name: &[u8], value: Value) {
        if let Some((_, Value::Names(names))) = self.known.get_mut(&Subject::Names) {
            if value == Value::Absent {
                names.remove(name);
            } else {
                names.insert(Bytes::copy_from_slice(name));
            }
        }
        if let Some((_, known)) = self.known.get_mut(&Subject::state(name)) {
            *known = value;
        }
    }

    fn clear(&mut self) {
        for (_, value) in self.known.values_mut() {
            match value {
                Value::Hash(_) => *value = Value::Absent,
                Value::Names(names) => names.clear(),
                Value::Absent | Value::Completed => {}
            }
        }
    }
}
