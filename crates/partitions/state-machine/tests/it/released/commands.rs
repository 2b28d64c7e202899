//! Random commands of all kinds. Start at [`random`].

use abide_service_protocol::{Await, NotificationId, RawEntry};
use abide_state_machine::keys::{self, Table, TimerKind};
use abide_state_machine::proto::{self as state, Operation, Status, command::Kind};
use abide_state_machine::whole_message;
use abide_state_machine::{OutboxPosition, entry_version, read_journal, schedule_id, state_version};
use abide_types::{InvocationId, QueueId};
use bytes::Bytes;
use prost::Message as _;

use super::effects::attempt;
use super::proposer::Proposer;
use crate::harness::target;

/// Returns `None` if the partition has no row for the command.
type Propose = fn(&Proposer) -> Option<Kind>;

/// Each command with the version since which leaders propose it, and its weight.
const COMMANDS: &[(Propose, u32, usize)] = &[
    (|leader| Some(announce(leader)), 2, 1),
    (invoke, 2, 36),
    (attempt, 2, 44),
    (fire_timer, 2, 10),
    (signal, 2, 6),
    (operate, 2, 20),
    (deliver, 2, 20),
    (acknowledge, 2, 3),
    (report_failure, 2, 8),
    (purge, 2, 6),
    (pause_queue, 2, 1),
    (mutate_state, 2, 4),
    (restart, 2, 3),
    (change_schedule, 4, 8),
    (step_schedule, 4, 6),
    (change_instances, 5, 1),
    (expire_state, 5, 2),
    (defer, 6, 8),
    (move_to, 6, 3),
    (mutate_entry, 7, 4),
    (change_stream, 8, 4),
    (continue_failed, 9, 8),
    (dismiss, 10, 4),
    (kill_as_failure, 11, 4),
    (deliver_lost_result, 12, 4),
    (import_result, 13, 6),
    (import_promise, 13, 3),
];

pub fn random(leader: &Proposer) -> Option<Kind> {
    let known = COMMANDS.iter().filter(|(_, since, _)| *since <= leader.version);
    leader.pick(known.flat_map(|(propose, _, weight)| vec![propose; *weight]))?(leader)
}

pub fn announce(leader: &Proposer) -> Kind {
    Kind::AnnounceLeader(state::AnnounceLeader {
        epoch: leader.now,
        state_machine_version: leader.version,
        keeper_leases: leader.one_in(2).then_some(state::KeeperLeases { start_ms: 500, keeper_ms: 900 }),
        has_many_service_keys: leader.since(7) && leader.one_in(2),
        ..Default::default()
    })
}

fn invoke(leader: &Proposer) -> Option<Kind> {
    let target = leader.target();
    let scope = leader.scope();
    let key = leader.idempotency_key();
    let random = u128::from(leader.below(u64::MAX)).pow(2);
    let id = target.scoped_id(scope.as_deref(), key.as_deref(), random);
    let label = ("x-abide-label-order".to_owned(), leader.name().to_owned());
    let mut headers = Vec::from_iter(leader.one_in(5).then_some(label));
    if leader.claims_code_version() {
        headers.push(("x-abide-version".to_owned(), "9".to_owned()));
    }
    let input = vec![b'i'; if leader.one_in(100) { 5000 } else { 2 }];
    let trace =
        state::TraceContext { traceparent: format!("00-{:032x}-{:016x}-01", 1, leader.below(2)), ..Default::default() };
    let producer = state::Producer { id: "topic".into(), position: leader.later(), subscription: "sub_1".to_owned() };
    let limit_key = leader.one_in(2).then(|| "user".to_owned());
    leader.owns(&id).then_some(Kind::Invoke(state::Invoke {
        id: id.into(),
        target: Some((&target).into()),
        input: RawEntry::input(headers, input.into()).payload,
        idempotency_key: key,
        execute_at: leader.one_of([0, 0, 0, leader.later()]),
        completion_retention_ms: leader.retention(),
        journal_retention_ms: leader.retention(),
        failure_retention_ms: leader.failure_retention(),
        request_id: leader.request_id(),
        trace: leader.one_in(8).then(|| trace.into()),
        concurrency_scope: scope.map(|scope| state::ConcurrencyScope { scope, limit_key }.into()),
        producer: leader.one_in(8).then(|| producer.into()),
        client: leader.one_of(["", "shop"]).to_owned(),
        ..Default::default()
    }))
}

fn import_result(leader: &Proposer) -> Option<Kind> {
    let (target, idempotency_key) = leader.one_of([
        (target("Wf", Some(leader.name()), "run"), None),
        (target("Obj", Some(leader.name()), "add"), Some(leader.name().to_owned())),
    ]);
    let id = target.scoped_id(None, idempotency_key.as_deref(), 0);
    let completed_at = leader.later() - 1000;
    let result = state::ImportedResult {
        id: id.into(),
        target: Some((&target).into()),
        concurrency_scope: None,
        idempotency_key,
        outcome: Some(any_outcome(leader)),
        created_at: completed_at - leader.below(100),
        completed_at,
        retention_ms: leader.retention(),
    };
    let import = state::Import { kind: Some(state::import::Kind::Result(result.into())) };
    leader.owns(&id).then_some(Kind::Import(import))
}

fn import_promise(leader: &Proposer) -> Option<Kind> {
    let key = leader.name();
    let run = target("Wf", Some(key), "run").scoped_id(None, None, 0);
    let promise = state::ImportedPromise {
        run: run.into(),
        service: "Wf".to_owned(),
        key: key.to_owned(),
        name: leader.name().to_owned(),
        outcome: Some(any_outcome(leader)),
    };
    let import = state::Import { kind: Some(state::import::Kind::Promise(promise.into())) };
    leader.owns(&run).then_some(Kind::Import(import))
}

fn any_outcome(leader: &Proposer) -> state::Outcome {
    let value = vec![b'r'; if leader.one_in(10) { 5000 } else { 2 }];
    let success = state::Outcome { outcome: Some(state::outcome::Outcome::Success(value.into())) };
    leader.one_of([success, state::Outcome::failed(400, "no")])
}

fn fire_timer(leader: &Proposer) -> Option<Kind> {
    let (key, _) = leader.rows(leader.partition, Table::Timer).find(|(key, _)| {
        let timer = keys::parse_timer(key).unwrap();
        timer.due.0 <= leader.now && timer.kind != TimerKind::Schedule
    })?;
    Some(Kind::FireTimer(state::FireTimer { key: key.clone(), ..Default::default() }))
}

fn signal(leader: &Proposer) -> Option<Kind> {
    use state::signal::Signal::{Index, Name};
    let value = state::Outcome { outcome: Some(state::outcome::Outcome::Success("yes".into())) };
    let (id, row) = subject(leader)?;
    Some(Kind::Signal(state::Signal {
        id: id.into(),
        signal: Some(leader.one_of([Index(1), Index(17), Index(18), Name("go".to_owned())])),
        outcome: leader.one_of([None, Some(value), Some(state::Outcome::failed(400, "no"))]),
        request_id: leader.request_id(),
        // Some signals are meant for an earlier run of the id.
        run: row.run ^ u32::from(leader.since(7) && leader.one_in(5)),
        is_inherited: leader.since(7) && leader.one_in(3),
        bulk_sender: if leader.since(8) && leader.one_in(2) {
            leader.one_of([row.invoked_by, id.into()])
        } else {
            Bytes::new()
        },
        ..Default::default()
    }))
}

/// An invocation in any status. Each status is equally likely.
fn subject(leader: &Proposer) -> Option<(InvocationId, state::Invocation)> {
    let status = leader.below(6) as i32;
    leader.invocation(|row| row.status == status)
}

fn operate(leader: &Proposer) -> Option<Kind> {
    use Operation::{Cancel, EndCancelled, Kill, Pause, Purge, PurgeJournal, Resume};
    let ending = if leader.version == 2 { Cancel } else { EndCancelled };
    let rare = leader.one_of([Purge, PurgeJournal, ending]);
    Some(Kind::Operate(state::Operate {
        id: subject(leader)?.0.into(),
        operation: leader.one_of([Cancel, Cancel, Kill, Pause, Resume, Resume, rare]).into(),
        deployment: leader.one_in(5).then(|| leader.deployment().into()),
        last_failure: leader.one_in(5).then(|| failure(leader).into()),
        waits: leader.one_in(4),
        request_id: leader.request_id(),
        is_bulk: leader.since(7) && leader.one_in(3),
        as_failure: leader.since(11) && leader.one_in(2),
        is_unreached: leader.since(13) && leader.one_in(2),
        awaiting: if leader.since(7) && leader.one_in(2) {
            Await::any_of([NotificationId::CANCEL]).ok()?.into_bytes()
        } else {
            Bytes::new()
        },
        ..Default::default()
    }))
}

/// Most dismissals name a completed invocation, because the others are refused.
fn dismiss(leader: &Proposer) -> Option<Kind> {
    let has_any_status = leader.one_in(5);
    let (id, _) = leader.invocation(|row| has_any_status || row.status() == Status::Completed)?;
    Some(Kind::Operate(state::Operate {
        id: id.into(),
        operation: Operation::Dismiss.into(),
        request_id: leader.request_id(),
        ..Default::default()
    }))
}

/// Names a paused or an invoked invocation, because the others are refused.
fn kill_as_failure(leader: &Proposer) -> Option<Kind> {
    let status = leader.one_of([Status::Paused, Status::Invoked]);
    let (id, _) = leader.invocation(|row| row.status() == status)?;
    Some(Kind::Operate(state::Operate {
        id: id.into(),
        operation: Operation::Kill.into(),
        as_failure: true,
        last_failure: leader.one_in(2).then(|| failure(leader).into()),
        request_id: leader.request_id(),
        ..Default::default()
    }))
}

/// The last message that a partition has received from the other one.
fn received(leader: &Proposer, by: abide_types::PartitionId) -> Option<OutboxPosition> {
    OutboxPosition::from_bytes(leader.rows(by, Table::Inbound).next()?.1)
}

fn deliver(leader: &Proposer) -> Option<Kind> {
    let from = leader.other_partition();
    let last = received(leader, leader.partition);
    leader.rows(from, Table::Outbox).find_map(|(key, message)| {
        let (_, position) = keys::parse_outbox(key)?;
        (last < Some(position)).then_some(Kind::Delivery(state::Delivery {
            from_partition: from.0.into(),
            position: Some(position.into()),
            message: Some(
                state::Message::decode(whole_message(&leader.stores[usize::from(from.0)], message).unwrap()).unwrap(),
            ),
        }))
    })
}

/// A result for a waiter that a recovery has lost: another leader has written the record at its position.
fn deliver_lost_result(leader: &Proposer) -> Option<Kind> {
    let Kind::Delivery(mut delivery) = deliver(leader)? else {
        return None;
    };
    let state::message::Kind::Response(response) = delivery.message.as_mut()?.kind.as_mut()? else {
        return None;
    };
    response.sink.as_mut().filter(|sink| sink.lsn > 0)?.announced_at += 1;
    Some(Kind::Delivery(delivery))
}

fn acknowledge(leader: &Proposer) -> Option<Kind> {
    let last = received(leader, leader.other_partition())?;
    let sent = leader.rows(leader.partition, Table::Outbox);
    let sent = sent.map(|(key, _)| keys::parse_outbox(key).unwrap().1);
    let store = &leader.stores[usize::from(leader.partition.0)];
    Some(store.acknowledge(leader.other_partition(), sent.filter(|position| *position <= last)))
}

fn failure(leader: &Proposer) -> state::AttemptFailure {
    state::AttemptFailure {
        failure: Some(state::Failure {
            code: 500,
            message: leader.one_of(["down", "slow"]).to_owned(),
            ..Default::default()
        }),
        documented_code: "RT0007".to_owned(),
        deployment: if leader.since(7) { leader.deployment().deployment } else { Bytes::new() },
        ..Default::default()
    }
}

fn report_failure(leader: &Proposer) -> Option<Kind> {
    let (id, row) = leader.invocation(|row| row.status() == Status::Invoked)?;
    let id = Bytes::from(id);
    let incarnation = row.incarnation;
    let start = row.starts;
    let last = failure(leader);
    let failure = last.failure.clone();
    Some(match leader.below(4) {
        0 => Kind::Fail(state::Fail { id, incarnation, failure, start, ..Default::default() }),
        1 => Kind::Pause(state::Pause {
            id,
            incarnation,
            failure,
            start,
            last_failure: leader.one_in(2).then_some(last),
            ..Default::default()
        }),
        _ => Kind::RecordEvent(state::RecordEvent {
            id,
            incarnation,
            start,
            event: Some(state::JournalEvent {
                kind: Some(state::journal_event::Kind::TransientError(last)),
                ..Default::default()
            }),
            retry: (leader.since(7) && !leader.one_in(4)).then(|| {
                Box::new(state::Retry {
                    attempts: Some(past_attempts(leader)),
                    delay_ms: leader.one_of([0, 200]),
                    ..Default::default()
                })
            }),
            ..Default::default()
        }),
    })
}

fn past_attempts(leader: &Proposer) -> state::PastAttempts {
    state::PastAttempts {
        started: 3,
        failures: 2,
        not_started: 1,
        last_failure: Some(failure(leader)),
        ..Default::default()
    }
}

fn purge(leader: &Proposer) -> Option<Kind> {
    let expired = (0..4).filter_map(|_| {
        let (id, row) = leader.invocation(|row| {
            row.status() == Status::Completed && row.completed_at + row.completion_retention_ms < leader.now
        })?;
        Some(state::Expired { id: id.into(), incarnation: row.incarnation, journal_only: leader.one_in(4) })
    });
    Some(Kind::Cleanup(state::Cleanup {
        expired: expired.take(leader.one_of([0, 4])).collect(),
        rows_max: leader.one_of([0, 0, 3]),
        seen: leader.applied.0,
        ..Default::default()
    }))
}

fn pause_queue(leader: &Proposer) -> Option<Kind> {
    Some(Kind::PauseQueue(state::PauseQueue {
        id: vec![leader.pick(1..3)?; QueueId::LENGTH].into(),
        paused: leader.one_in(2),
    }))
}

fn mutate_state(leader: &Proposer) -> Option<Kind> {
    let (_, row) = leader.invocation(|_| true)?;
    let target = row.target?;
    Some(Kind::MutateState(state::MutateState {
        service: target.service,
        key: target.key?,
        service_kind: target.service_kind,
        scope: row.concurrency_scope.map(|scoped| scoped.scope),
        entries: vec![state::StateEntry { shared_value: None, key: leader.name().to_owned(), value: "set".into() }],
        version: leader.one_in(3).then(|| state_version(&[])),
        expires: leader.one_in(2),
        ..Default::default()
    }))
}

fn mutate_entry(leader: &Proposer) -> Option<Kind> {
    let (_, row) = leader.invocation(|_| true)?;
    let target = row.target?;
    let name = leader.name();
    let scope = row.concurrency_scope.filter(|_| leader.since(9));
    let large = Bytes::from("large".repeat(2000));
    Some(Kind::MutateEntry(Box::new(state::MutateEntry {
        shared_value: None,
        service: keys::service_in(scope.as_deref(), &target.service).into_owned(),
        key: target.key?,
        service_kind: target.service_kind,
        name: name.to_owned(),
        value: leader.one_of([None, Some("set".into()), Some(large)]),
        version: leader.one_in(3).then(|| entry_version(name.as_bytes(), None)),
        expires: leader.one_in(2),
    })))
}

fn restart(leader: &Proposer) -> Option<Kind> {
    let (id, row) = leader.invocation(|row| row.status() == Status::Completed && row.journal_length > 0)?;
    let uuid = u128::from(leader.below(u64::MAX)).pow(2).to_be_bytes();
    Some(Kind::RestartAsNew(state::RestartAsNew {
        id: id.into(),
        new_id: InvocationId::new(id.partition_key(), uuid).into(),
        from: leader.pick(0..row.journal_length)?,
        deployment: row.pinned,
        force: leader.since(8) && leader.one_in(2),
        ..Default::default()
    }))
}

/// A repair or another restart with a plan, which reopens some of the kept steps.
fn continue_failed(leader: &Proposer) -> Option<Kind> {
    let (id, row) = leader.invocation(|row| {
        let outcome = row.outcome.as_ref().and_then(|stored| stored.outcome.as_ref());
        let has_failed = matches!(outcome, Some(state::outcome::Outcome::Failure(_)));
        row.status() == Status::Completed && has_failed && row.journal_length > 1 && row.journal_retention_ms > 0
    })?;
    let store = &leader.stores[usize::from(leader.partition.0)];
    let journal = read_journal(store, &id, &row).ok()?;
    let from = leader.pick(0..row.journal_length)?;
    let any_id = || leader.any_id().map(Bytes::from).unwrap_or_default();
    let kept = journal.iter().take(from as usize + 1);
    let reopened = kept
        .filter_map(|entry| entry.outline().result_completion())
        .filter(|_| !leader.one_in(4))
        .map(|completion| state::ReopenedStep { completion, callee: any_id() });
    let continuation = state::Continuation {
        incarnation: row.incarnation - u64::from(leader.one_in(10)),
        reopened: reopened.collect(),
        is_repair: !leader.one_in(4),
        caller: leader.one_of([Bytes::new(), any_id()]),
        accepts_dismissal: leader.since(10) && leader.one_in(2),
        ..Default::default()
    };
    let uuid = u128::from(leader.below(u64::MAX)).pow(2).to_be_bytes();
    Some(Kind::RestartAsNew(state::RestartAsNew {
        id: id.into(),
        new_id: InvocationId::new(id.partition_key(), uuid).into(),
        from,
        deployment: row.pinned,
        force: leader.one_in(2),
        continuation: Some(Box::new(continuation)),
        ..Default::default()
    }))
}

fn change_schedule(leader: &Proposer) -> Option<Kind> {
    use state::change_schedule::Change;
    let name = leader.name();
    let target = leader.target();
    let change = match leader.below(10) {
        0 => Change::Delete(state::Empty {}),
        1 => Change::Pause("note".to_owned()),
        2 | 3 => Change::Resume(state::Empty {}),
        4..=6 => Change::Backfill(state::Backfill {
            done_until: leader.now - 2000,
            until: leader.now - leader.below(1000),
            ..Default::default()
        }),
        _ => Change::Put(state::ScheduleDefinition {
            service: target.service,
            key: target.key,
            handler: target.handler,
            overlap: leader.below(4) as i32,
            runs_max: leader.one_of([0, 0, 5]),
            ..Default::default()
        }),
    };
    let change = state::ChangeSchedule {
        name: name.to_owned(),
        expected_version: leader.one_in(5).then(|| leader.below(3)),
        request_id: leader.request_id(),
        change: Some(change),
    };
    leader.owns(&schedule_id(name)).then(|| Kind::ChangeSchedule(change.into()))
}

fn step_schedule(leader: &Proposer) -> Option<Kind> {
    let (_, row) = leader.pick(leader.rows(leader.partition, Table::Schedule))?;
    let schedule = state::Schedule::decode(row.clone()).unwrap();
    let run = |nominal: u64| {
        let is_contested = leader.since(12) && leader.one_in(2);
        let target = if is_contested { target("Wf", Some("nightly"), "run") } else { leader.target() };
        let key = nominal.to_string();
        state::ScheduledRun {
            id: target.invocation_id(Some(&key), 0).into(),
            target: Some((&target).into()),
            idempotency_key: Some(key),
            completion_retention_ms: leader.retention(),
            journal_retention_ms: leader.retention(),
            failure_retention_ms: leader.failure_retention(),
            time: String::new(),
        }
    };
    let backfill = schedule.backfill.as_ref().filter(|backfill| backfill.running == 0).map(|backfill| {
        let nominal = Some(backfill.done_until + 500).filter(|at| *at <= backfill.until);
        state::BackfillStep { nominal: nominal.unwrap_or(0), run: nominal.map(run) }
    });
    let nominal = leader.one_of([leader.now, leader.now, schedule.queued]);
    Some(Kind::StepSchedule(Box::new(state::StepSchedule {
        id: schedule_id(&schedule.name).into(),
        position: schedule.position,
        done_until: leader.now - leader.one_of([0, 0, 0, 900]),
        nominal,
        run: (nominal > 0 && !leader.one_in(5)).then(|| run(nominal)),
        next: leader.now + 500,
        due: leader.now + 500,
        backfill,
        rewinds: leader.one_in(4),
        ..Default::default()
    })))
}

fn change_instances(leader: &Proposer) -> Option<Kind> {
    let known = leader.pick(leader.rows(leader.partition, Table::Instance));
    let removed = known.filter(|_| leader.one_in(2)).map(|(_, row)| {
        let instance = state::Instance::decode(row.clone()).unwrap();
        state::RemovedInstance { id: instance.id, position: instance.position - leader.below(2) }
    });
    Some(Kind::ChangeInstances(Box::new(state::ChangeInstances {
        service: "payments".to_owned(),
        register: Some(state::Instance {
            id: leader.name().to_owned(),
            port: leader.pick(80..83)?,
            ..Default::default()
        }),
        remove: Vec::from_iter(removed),
    })))
}

fn change_stream(leader: &Proposer) -> Option<Kind> {
    use state::StreamOperation::{Append, Create, Delete, Renew};
    let name = format!("Svc/{}/{}", leader.name(), leader.name());
    let path = state::StreamPath::parse(None, &name).unwrap();
    let operation = leader.one_of([Create, Create, Append, Append, Renew, Delete]);
    leader.owns(&path.id()).then(|| {
        Kind::ChangeStream(Box::new(state::ChangeStream {
            id: Bytes::from(path.id()),
            operation: operation as i32,
            path: (operation == Create).then_some(path),
            content_type: "text/plain".to_owned(),
            // The largest has a row of its own.
            data: vec![b'x'; leader.one_of([1, 100, 100_000])].into(),
            closes: leader.one_in(8),
            limits: Some(state::StreamLimits { retention_ms: leader.retention(), size_max: 0 }),
            request: Some(state::StreamRequest { id: leader.request_id(), deadline: leader.later() }),
            ..Default::default()
        }))
    })
}

fn expire_state(leader: &Proposer) -> Option<Kind> {
    let (key, _) = leader.pick(leader.rows(leader.partition, Table::StateUse))?;
    let object = keys::parse_object(key)?;
    Some(Kind::ExpireState(state::ExpireState {
        objects: vec![state::UnusedObject {
            service: object.service.to_owned(),
            key: object.key.to_owned(),
            used_before: leader.now - 300,
        }],
        rows_max: leader.one_of([1, 100]),
        position: if leader.since(7) && leader.one_in(2) { key.clone() } else { Bytes::new() },
        ..Default::default()
    }))
}

fn defer(leader: &Proposer) -> Option<Kind> {
    let (id, row) = leader.invocation(|row| row.status() == Status::Invoked)?;
    let target = row.target?;
    let retries = leader.one_in(2);
    Some(Kind::Defer(Box::new(state::Defer {
        id: id.into(),
        incarnation: row.incarnation,
        start: row.starts,
        lane: Some(state::Lane {
            service: target.service,
            handler: target.handler,
            retries,
            concurrency_scope: row.concurrency_scope.map(|scoped| *scoped),
            tenant: row.tenant,
            ..Default::default()
        }),
        due: leader.later(),
        attempts: retries.then(|| past_attempts(leader)),
        is_unreached: leader.since(13) && leader.one_in(2),
        ..Default::default()
    })))
}

fn move_to(leader: &Proposer) -> Option<Kind> {
    let (id, row) = leader.invocation(|row| row.pinned.is_some() && row.status() != Status::Completed)?;
    Some(Kind::Move(state::Move {
        id: id.into(),
        incarnation: row.incarnation,
        journal_length: row.journal_length + u32::from(leader.one_in(5)),
        from: row.pinned?.deployment,
        to: leader.deployment().deployment,
        runs: leader.one_in(4),
        ..Default::default()
    }))
}
