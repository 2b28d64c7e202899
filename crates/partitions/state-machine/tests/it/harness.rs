//! An in-memory cluster of partitions that exchange messages through their outboxes. Tests apply
//! commands and compare a transcript of the resulting actions.

pub mod effect;
mod store;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use abide_service_protocol::{MessageType, Notification, RawEntry};
use abide_state_machine::proto::{self as state, command::Kind};
use abide_state_machine::{
    Action, Reply, RestartOutcome, Sharer, StateMachine, Store, Trouble, VERSION, keys, whole_message,
};
use abide_types::{
    ConcurrencyScope, HandlerKind, InvocationId, InvocationTarget, Lsn, PartitionId, ServiceKind, partition_of,
};
use bytes::Bytes;
use prost::Message as _;

pub use self::store::{Costs, MapStore, count_costs, take_costs};

/// The partitions, their logs, and readable names for ids.
pub struct World {
    partitions: u16,
    pub stores: Vec<MapStore>,
    machines: Vec<StateMachine>,
    next_lsn: Vec<u64>,
    epoch: u64,
    pub now: u64,
    /// The earlier time by which retention is measured, while the clock is in doubt.
    pub expiry: Option<u64>,
    /// The later time at which retention starts, while the clock is in doubt.
    pub latest: Option<u64>,
    names: BTreeMap<InvocationId, String>,
    /// The incarnation and the number of the last start.
    starts: BTreeMap<InvocationId, (u64, u32)>,
    /// The status of each invocation, as the actions tell it.
    pub listed: BTreeMap<InvocationId, state::Status>,
    /// The same for their troubles.
    troubles: BTreeMap<InvocationId, Trouble>,
    /// The same for those that rest.
    resting: BTreeMap<InvocationId, abide_state_machine::Resting>,
    undelivered: Vec<(PartitionId, state::Delivery)>,
    timers: BTreeMap<Bytes, PartitionId>,
    pub transcript: String,
    /// Invocations that were started and not yet taken by the test.
    pub started: Vec<InvocationId>,
    /// All records, to be replayed by replicas.
    pub log: Vec<(PartitionId, Lsn, Bytes)>,
    random: u128,
    /// The trace context of new invocations.
    pub trace: Option<state::TraceContext>,
    /// The span of attempts that have effects.
    pub span: u64,
    /// The number of entries that the next attempts have replayed.
    pub replayed: u32,
    /// The limits for the state that attempts can change.
    pub state_limits: Option<state::StateLimits>,
    /// The client of the next invocations.
    pub client: String,
}

pub fn target(service: &str, key: Option<&str>, handler: &str) -> InvocationTarget {
    let handler_kind = match (key, handler) {
        (None, _) => HandlerKind::Plain,
        (_, "run") => HandlerKind::Workflow,
        (_, shared) if shared.starts_with("get") || service.starts_with("Wf") => HandlerKind::Shared,
        _ => HandlerKind::Exclusive,
    };
    InvocationTarget {
        service: service.to_owned(),
        key: key.map(str::to_owned),
        handler: handler.to_owned(),
        service_kind: match (key, service.starts_with("Wf")) {
            (None, _) => ServiceKind::Service,
            (_, true) => ServiceKind::Workflow,
            _ => ServiceKind::VirtualObject,
        },
        handler_kind,
    }
}

impl World {
    pub fn new(partitions: u16) -> Self {
        Self::at_version(partitions, VERSION)
    }

    /// Partitions whose leaders have announced this version of the state machine.
    pub fn at_version(partitions: u16, version: u32) -> Self {
        let machine = |number| StateMachine::new(PartitionId(number), partitions);
        let mut world = Self {
            partitions,
            stores: vec![MapStore::default(); usize::from(partitions)],
            machines: (0..partitions).map(machine).collect(),
            next_lsn: vec![1; usize::from(partitions)],
            epoch: 0,
            now: 1_000,
            expiry: None,
            latest: None,
            names: BTreeMap::new(),
            starts: BTreeMap::new(),
            listed: BTreeMap::new(),
            troubles: BTreeMap::new(),
            resting: BTreeMap::new(),
            undelivered: Vec::new(),
            timers: BTreeMap::new(),
            transcript: String::new(),
            started: Vec::new(),
            log: Vec::new(),
            random: 0,
            trace: None,
            span: 0,
            replayed: 0,
            state_limits: None,
            client: String::new(),
        };
        for partition in 0..partitions {
            world.announce(PartitionId(partition), version);
        }
        world
    }

    /// The next leader of a partition announces itself.
    pub fn announce(&mut self, partition: PartitionId, version: u32) {
        self.epoch += 1;
        let announce = state::AnnounceLeader {
            epoch: self.epoch,
            state_machine_version: version,
            secret_key: Bytes::copy_from_slice(&u128::from(self.epoch).to_be_bytes()),
            ..Default::default()
        };
        self.apply(partition, Kind::AnnounceLeader(announce));
    }

    /// Restarts the replica of a partition, which keeps only its store.
    pub fn reopen(&mut self, partition: PartitionId) {
        self.machines[usize::from(partition.0)] = StateMachine::new(partition, self.partitions);
    }

    /// Recovers the log of a partition without its last `lost` records.
    pub fn recover(&mut self, partition: PartitionId, lost: usize) {
        let index = usize::from(partition.0);
        let records = self.log.iter().filter(|(of, ..)| *of == partition);
        let kept = records.clone().count() - lost;
        let kept: Vec<_> = records.take(kept).cloned().collect();
        self.log.retain(|(of, ..)| *of != partition);
        self.log.extend_from_slice(&kept);
        self.next_lsn[index] -= lost as u64;
        self.stores[index] = MapStore::default();
        self.machines[index] = StateMachine::new(partition, self.partitions);
        for (_, lsn, payload) in kept {
            let batch = StateMachine::decode(lsn, payload).expect("decodes");
            let applied = self.machines[index].apply(&mut self.stores[index], lsn, batch);
            applied.expect("applies");
        }
        self.announce(partition, VERSION);
    }

    fn name(&mut self, id: &InvocationId) -> String {
        let next = format!("inv{}", self.names.len() + 1);
        self.names.entry(*id).or_insert(next).clone()
    }

    pub fn partition(&self, id: &InvocationId) -> PartitionId {
        partition_of(id.partition_key(), self.partitions)
    }

    /// Applies one command as a separate record and appends its actions to the transcript. Repeats it as the leader
    /// does.
    pub fn apply(&mut self, partition: PartitionId, kind: Kind) -> Reply {
        self.apply_record(partition, vec![kind])
    }

    /// Like [`Self::apply`], for several commands in one record. Returns the reply to the first.
    pub fn apply_record(&mut self, partition: PartitionId, kinds: Vec<Kind>) -> Reply {
        let index = usize::from(partition.0);
        let lsn = Lsn(self.next_lsn[index]);
        self.next_lsn[index] += 1;
        let batch = state::Batch {
            at: self.now,
            expiry: self.expiry,
            latest: self.latest,
            is_traced: false,
            commands: kinds.into_iter().map(|kind| state::Command { kind: Some(kind) }).collect(),
        };
        // Encode and decode the batch, as the log does.
        let payload = Bytes::from(batch.encode_to_vec());
        self.log.push((partition, lsn, payload.clone()));
        let batch = StateMachine::decode(lsn, payload).expect("decodes");
        let applied = self.machines[index].apply(&mut self.stores[index], lsn, batch).expect("applies");
        assert_eq!(self.stores[index].check(), Ok(()), "after record {lsn}");
        for action in applied.actions {
            self.write_down(partition, action);
        }
        match applied.replies.into_iter().next().unwrap_or(Reply::None) {
            Reply::Repeat(command) => self.apply(partition, *command),
            reply => reply,
        }
    }

    fn write_down(&mut self, partition: PartitionId, action: Action) {
        let store = &self.stores[usize::from(partition.0)];
        let line = match action {
            Action::PauseQueue { queue, paused } => {
                format!("{} {queue}", if paused { "pause" } else { "resume" })
            }
            Action::Start { id, incarnation, start, .. } => {
                self.starts.insert(id, (incarnation, start));
                self.started.push(id);
                format!("start {}", self.name(&id))
            }
            Action::Notify { id, index, entry } => {
                let entry = entry.read(store).expect("the value is stored");
                let name = MessageType::from_code(entry.ty).map_or("?", |ty| ty.name());
                let shown = match Notification::decode(&entry) {
                    Ok(notification) => self.show(&notification),
                    Err(_) => "?".to_owned(),
                };
                format!("notify {} #{index} {name} {shown}", self.name(&id))
            }
            Action::CommandAck { id, command_index } => {
                format!("ack {} {command_index}", self.name(&id))
            }
            Action::Created { id, trace, .. } => {
                let linked = match trace.linked.as_str() {
                    "" => String::new(),
                    linked => format!(" linked to {linked}"),
                };
                format!("trace {} below {}{linked}", self.name(&id), trace.traceparent)
            }
            Action::StatusChanged { id, from, to, .. } => {
                let listed = match to {
                    Some(status) => self.listed.insert(id, status),
                    None => self.listed.remove(&id),
                };
                // A leader that adds up all changes has to come to the right counts.
                assert_eq!(listed, from, "the former status of {id}");
                return;
            }
            Action::TroubleChanged { id, from, to } => {
                let known = match to {
                    Some(trouble) => self.troubles.insert(id, *trouble),
                    None => self.troubles.remove(&id),
                };
                assert_eq!(known.as_ref(), from.as_deref(), "the trouble of {id}");
                return;
            }
            Action::RestingChanged { id, from, to } => {
                let known = match to {
                    Some(resting) => self.resting.insert(id, *resting),
                    None => self.resting.remove(&id),
                };
                assert_eq!(known.as_ref(), from.as_deref(), "how {id} rests");
                return;
            }
            Action::InstancesChanged { service, .. } => format!("instances of {service}"),
            Action::EndedChanged(_) | Action::StreamChanged { .. } => return,
            Action::StreamSendRejected { code } => format!("rejected a send with {code}"),
            Action::Stop { id } => format!("stop {}", self.name(&id)),
            Action::RetryNow { id } => format!("retry {}", self.name(&id)),
            Action::Completed { id, outcome, .. } => {
                let outcome = outcome.read(store).expect("the value is stored");
                format!("completed {} {}", self.name(&id), show_outcome(&outcome))
            }
            Action::Deferred { id, lane, .. } => {
                format!("deferred {} as one of {}", self.name(&id), lane.length)
            }
            Action::Undeferred { id, .. } => format!("undeferred {}", self.name(&id)),
            Action::StateExpired => "state expired".to_owned(),
            Action::ArmTimer { key, due } => {
                self.timers.insert(key, partition);
                format!("timer at {}", due.0)
            }
            Action::DisarmTimer { key, due } => {
                self.timers.remove(&key);
                format!("no timer at {}", due.0)
            }
            Action::Send { to, position, message } => {
                let message = whole_message(store, &message).expect("the value is stored");
                self.undelivered.push((
                    to,
                    state::Delivery {
                        from_partition: partition.0.into(),
                        position: Some(position.into()),
                        message: Some(state::Message::decode(message).expect("decodes")),
                    },
                ));
                return;
            }
            Action::AckDelivery { to, position } => {
                let acked = self.stores[usize::from(to.0)].acknowledge(partition, [position]);
                self.apply(to, acked);
                return;
            }
        };
        writeln!(self.transcript, "{line}").expect("writing to a string cannot fail");
    }

    fn show(&mut self, notification: &Notification) -> String {
        use abide_service_protocol::NotificationResult;
        let result = match &notification.result {
            NotificationResult::Void => "void".to_owned(),
            NotificationResult::Value(value) => String::from_utf8_lossy(value).into_owned(),
            NotificationResult::Failure(failure) => failure.to_string(),
            NotificationResult::InvocationId(id) => match id.parse() {
                Ok(id) => self.name(&id),
                Err(_) => id.clone(),
            },
            NotificationResult::StateKeys(keys) => format!("{keys:?}"),
        };
        format!("({}) {result}", notification.id)
    }

    /// Delivers the first pending message to one of the partitions `times` times. Returns false if
    /// none is pending.
    pub fn deliver_one(&mut self, choice: usize, times: usize) -> bool {
        let waiting: std::collections::BTreeSet<_> =
            self.undelivered.iter().map(|(to, delivery)| (*to, delivery.from_partition)).collect();
        let Some(link) = waiting.iter().nth(choice % waiting.len().max(1)) else {
            return false;
        };
        let first = self.undelivered.iter().position(|(to, delivery)| (*to, delivery.from_partition) == *link);
        let (to, delivery) = self.undelivered.remove(first.expect("a message is pending"));
        for _ in 0..times {
            self.apply(to, Kind::Delivery(delivery.clone()));
        }
        true
    }

    /// Delivers all pending messages, each `times` times.
    pub fn deliver(&mut self, times: usize) {
        while !self.undelivered.is_empty() {
            let (to, delivery) = self.undelivered.remove(0);
            for _ in 0..times {
                self.apply(to, Kind::Delivery(delivery.clone()));
            }
        }
    }

    /// Invokes a handler with a new client request.
    pub fn invoke(&mut self, service: &str, key: Option<&str>, handler: &str) -> InvocationId {
        self.random += 1;
        let random = self.random;
        self.invoke_as(&target(service, key, handler), random, 0, 1000).0
    }

    pub fn invoke_as(
        &mut self,
        target: &InvocationTarget,
        random: u128,
        execute_at: u64,
        retention: u64,
    ) -> (InvocationId, Reply) {
        let id = target.invocation_id(None, random);
        self.name(&id);
        let invoke = state::Invoke {
            id: Bytes::copy_from_slice(&id.to_bytes()),
            target: Some(state::Target::from(target)),
            input: RawEntry::input(Vec::new(), Bytes::from_static(b"in")).payload,
            execute_at,
            completion_retention_ms: retention,
            journal_retention_ms: retention,
            request_id: Bytes::copy_from_slice(&random.to_be_bytes()),
            trace: self.trace.clone().map(Box::new),
            client: self.client.clone(),
            ..Default::default()
        };
        let reply = self.apply(self.partition(&id), Kind::Invoke(invoke));
        (id, reply)
    }

    /// Invokes a plain service in a scope.
    pub fn invoke_in_scope(&mut self, scope: &str) -> InvocationId {
        self.random += 1;
        let target = target("Svc", None, "go");
        let id = target.scoped_id(Some(scope), None, self.random);
        self.name(&id);
        let concurrency_scope = ConcurrencyScope { scope: scope.to_owned(), limit_key: None };
        let invoke = state::Invoke {
            id: Bytes::copy_from_slice(&id.to_bytes()),
            target: Some(state::Target::from(&target)),
            input: RawEntry::input(Vec::new(), Bytes::from_static(b"in")).payload,
            completion_retention_ms: 1000,
            journal_retention_ms: 1000,
            request_id: Bytes::copy_from_slice(&self.random.to_be_bytes()),
            concurrency_scope: Some(Box::new(concurrency_scope.into())),
            ..Default::default()
        };
        self.apply(self.partition(&id), Kind::Invoke(invoke));
        id
    }

    /// Invokes a handler with a record of an external producer.
    pub fn produce(&mut self, target: &InvocationTarget, producer: &str, position: u64, random: u128) -> Reply {
        let id = target.invocation_id(None, random);
        self.name(&id);
        let invoke = state::Invoke {
            id: Bytes::copy_from_slice(&id.to_bytes()),
            target: Some(state::Target::from(target)),
            input: RawEntry::input(Vec::new(), Bytes::from_static(b"in")).payload,
            producer: Some(Box::new(state::Producer {
                id: Bytes::copy_from_slice(producer.as_bytes()),
                position,
                subscription: "sub_1".to_owned(),
            })),
            ..Default::default()
        };
        self.apply(self.partition(&id), Kind::Invoke(invoke))
    }

    /// Applies the effects of an attempt of the last start.
    pub fn effects(&mut self, id: &InvocationId, effects: Vec<state::AttemptEffect>) {
        let start = self.start(id);
        self.effects_of(id, start, effects);
    }

    /// Applies the effects of an attempt of the given start.
    pub fn effects_of(&mut self, id: &InvocationId, start: u32, effects: Vec<state::AttemptEffect>) {
        let command = Kind::AttemptEffects(state::AttemptEffects {
            id: Bytes::copy_from_slice(&id.to_bytes()),
            incarnation: self.incarnation(id),
            effects,
            span: self.span,
            start,
            state_limits: self.state_limits,
            replayed: self.replayed,
        });
        self.apply(self.partition(id), command);
    }

    /// The effects as the leader proposes them now.
    pub fn share(&self, id: &InvocationId, mut effects: Vec<state::AttemptEffect>) -> Vec<state::AttemptEffect> {
        let index = usize::from(self.partition(id).0);
        let is_keyed = self.invocation(id).unwrap().target.unwrap().key.is_some();
        let applied = Lsn(self.next_lsn[index] - 1);
        let mut sharer = Sharer::new(&self.stores[index], applied, is_keyed, [].iter());
        for effect in &mut effects {
            sharer.share(effect).expect("a map cannot fail");
        }
        effects
    }

    /// The command with which the idle leader of the first partition orders upkeep now.
    pub fn purge(&self, rows_max: u32) -> Kind {
        Kind::Cleanup(state::Cleanup { rows_max, seen: self.next_lsn[0] - 1, ..Default::default() })
    }

    /// Applies [`Self::purge`].
    pub fn upkeep(&mut self, rows_max: u32) {
        self.apply(PartitionId(0), self.purge(rows_max));
    }

    /// Applies a command in the partition of the invocation.
    pub fn command(&mut self, id: &InvocationId, kind: Kind) -> Reply {
        self.apply(self.partition(id), kind)
    }

    /// The stored row of an invocation.
    pub fn invocation(&self, id: &InvocationId) -> Option<state::Invocation> {
        let store = &self.stores[usize::from(self.partition(id).0)];
        let row = store.get(&keys::invocation(id)).expect("a map cannot fail")?;
        Some(state::Invocation::decode(row).expect("rows are valid"))
    }

    /// The types of the invocation's journal entries.
    pub fn journal(&self, id: &InvocationId) -> Vec<&'static str> {
        let name = |entry: RawEntry| MessageType::from_code(entry.ty).map_or("?", |ty| ty.name());
        self.entries(id).into_iter().map(name).collect()
    }

    /// The entries of the invocation's journal, with their values.
    pub fn entries(&self, id: &InvocationId) -> Vec<RawEntry> {
        let store = &self.stores[usize::from(self.partition(id).0)];
        let row = self.invocation(id).unwrap_or_default();
        let entries = abide_state_machine::read_journal(store, id, &row).unwrap();
        Vec::from_iter(entries.into_iter().map(|entry| entry.read(store).unwrap()))
    }

    /// The events of an invocation, one per line.
    pub fn events(&self, id: &InvocationId) -> String {
        use state::journal_event::Kind;
        let store = &self.stores[usize::from(self.partition(id).0)];
        let prefix = keys::events_of(id);
        let mut lines = String::new();
        let show = |failure: &state::AttemptFailure| {
            let failure_text = failure
                .failure
                .as_ref()
                .map_or_else(|| "no failure".to_owned(), |failure| format!("[{}] {}", failure.code, failure.message));
            format!("{failure_text} {}", failure.documented_code)
        };
        for (_, row) in store.0.range(prefix.clone()..keys::prefix_end(&prefix)) {
            let event = state::JournalEvent::decode(row.clone()).expect("rows are valid");
            let text = match event.kind {
                Some(Kind::TransientError(failure)) => format!("failed {}", show(&failure)),
                Some(Kind::Paused(failure)) => format!("paused {}", show(&failure)),
                Some(Kind::Suspended(_)) => "suspended".to_owned(),
                None => "nothing".to_owned(),
            };
            writeln!(lines, "#{} {}", event.after_index, text.trim_end()).expect("writing to a string cannot fail");
        }
        lines
    }

    /// The state of a key.
    pub fn state(&self, service: &str, key: &str) -> Vec<(String, String)> {
        let prefix = keys::state_of(service, key);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let rows = self.stores.iter().flat_map(|store| {
            store
                .0
                .range(prefix.clone()..keys::prefix_end(&prefix))
                .map(|(key, value)| (text(&key[prefix.len()..]), text(value)))
        });
        rows.collect()
    }

    pub fn incarnation(&self, id: &InvocationId) -> u64 {
        self.starts.get(id).map_or(0, |(incarnation, _)| *incarnation)
    }

    /// The number of the invocation's last start.
    pub fn start(&self, id: &InvocationId) -> u32 {
        self.starts.get(id).map_or(0, |(_, start)| *start)
    }

    /// A new id with the same partition key, for a restart.
    pub fn id_beside(&mut self, id: &InvocationId, number: u8) -> InvocationId {
        let beside = InvocationId::new(id.partition_key(), [number; 16]);
        self.name(&beside);
        beside
    }

    /// Restarts an invocation as `new` on the same deployment, with its entries up to `from`.
    pub fn restart(&mut self, id: &InvocationId, new: &InvocationId, from: u32, force: bool) -> RestartOutcome {
        let restart = state::RestartAsNew {
            id: id.into(),
            new_id: new.into(),
            from,
            deployment: self.invocation(id).and_then(|row| row.pinned),
            force,
            ..Default::default()
        };
        match self.command(id, Kind::RestartAsNew(restart)) {
            Reply::RestartOutcome(restarted) => restarted,
            other => panic!("{other:?}"),
        }
    }

    pub fn operate(&mut self, id: &InvocationId, operation: state::Operation) -> Reply {
        self.operate_waiting(id, operation, false)
    }

    /// Applies an operation as the leader proposes it. `waits` is set if the invocation waits for
    /// capacity in its scope.
    pub fn operate_waiting(&mut self, id: &InvocationId, operation: state::Operation, waits: bool) -> Reply {
        let command = Kind::Operate(state::Operate {
            id: Bytes::copy_from_slice(&id.to_bytes()),
            operation: operation as i32,
            waits,
            ..Default::default()
        });
        self.apply(self.partition(id), command)
    }

    /// Fires every timer that is due at `now`.
    pub fn pass_time(&mut self, now: u64) {
        self.now = now;
        let due: Vec<_> = self
            .timers
            .iter()
            .filter(|(key, _)| keys::parse_timer(key).is_some_and(|timer| timer.due.0 <= now))
            .map(|(key, partition)| (key.clone(), *partition))
            .collect();
        for (key, partition) in due {
            self.timers.remove(&key);
            self.apply(partition, Kind::FireTimer(state::FireTimer { key }));
        }
    }

    /// The id with this name in the transcript.
    pub fn id(&self, name: &str) -> InvocationId {
        let found = self.names.iter().find(|(_, known)| *known == name);
        *found.expect("the name is in the transcript").0
    }

    pub fn rows(&self, table: keys::Table) -> usize {
        let from = keys::table_start(table);
        let to = keys::table_end(table);
        self.stores.iter().map(|store| store.0.range(from.clone()..to.clone()).count()).sum()
    }

    pub fn take_transcript(&mut self) -> String {
        std::mem::take(&mut self.transcript)
    }
}

fn show_outcome(outcome: &state::Outcome) -> String {
    match &outcome.outcome {
        Some(state::outcome::Outcome::Success(value)) => String::from_utf8_lossy(value).into_owned(),
        Some(state::outcome::Outcome::Failure(failure)) => {
            format!("[{}] {}", failure.code, failure.message)
        }
        None => "nothing".to_owned(),
    }
}
