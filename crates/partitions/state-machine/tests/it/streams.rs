//! Streams. The harness checks their invariants after each record.

use std::collections::BTreeSet;

use abide_service_protocol::{MessageType, proto as wire};
use abide_state_machine::keys::Table;
use abide_state_machine::proto::{
    self as state, ChangeStream, StreamHandler, StreamOperation, StreamPage, StreamPath, StreamReply,
    StreamStatus as Status, command::Kind, read_stream::From,
};
use abide_state_machine::streams::{self, JSON, PAGE_BYTES};
use abide_state_machine::{Reply, StateMachine};
use abide_types::{InvocationId, Lsn, PartitionId, Timestamp};
use bytes::Bytes;

use crate::harness::effect::{self, end, output};
use crate::harness::{World, count_costs, take_costs};
use crate::salvage::lose;

const LIMITS: state::StreamLimits = state::StreamLimits { retention_ms: 10_000, size_max: 0 };
const TABLES: [Table; 5] =
    [Table::Stream, Table::StreamPart, Table::StreamData, Table::StreamRequest, Table::StreamExpiry];

fn path() -> StreamPath {
    StreamPath::parse(None, "Chat/ada/answer").unwrap()
}

fn append(text: &str) -> ChangeStream {
    ChangeStream {
        id: Bytes::from(path().id()),
        content_type: JSON.to_owned(),
        data: Bytes::copy_from_slice(text.as_bytes()),
        messages: 1,
        limits: Some(LIMITS),
        ..Default::default()
    }
}

fn operation(operation: StreamOperation, text: &str) -> ChangeStream {
    ChangeStream {
        operation: operation as i32,
        path: (operation == StreamOperation::Create).then(path),
        ..append(text)
    }
}

fn produced(id: &str, epoch: u64, seq: u64) -> ChangeStream {
    ChangeStream {
        producer: Some(state::StreamProducer { id: id.to_owned(), epoch, seq }),
        ..append(&format!("{epoch}.{seq}"))
    }
}

fn apply(world: &mut World, change: ChangeStream) -> StreamReply {
    match world.apply(world.partition(&path().id()), Kind::ChangeStream(Box::new(change))) {
        Reply::Stream(reply) => *reply,
        other => panic!("{other:?}"),
    }
}

fn with_stream() -> World {
    let mut world = World::new(1);
    assert_eq!(apply(&mut world, operation(StreamOperation::Create, "")).status(), Status::Done);
    world
}

fn read_path(world: &World, path: &StreamPath, from: Option<From>) -> StreamPage {
    let store = &world.stores[usize::from(world.partition(&path.id()).0)];
    let request = state::ReadStream { from, ..Default::default() };
    streams::read(store, &path.id(), &request, Timestamp(world.now)).unwrap().page
}

fn read(world: &World, from: Option<From>) -> StreamPage {
    read_path(world, &path(), from)
}

fn texts(page: &StreamPage) -> Vec<&str> {
    page.chunks.iter().map(|chunk| std::str::from_utf8(&chunk.data).unwrap()).collect()
}

fn rows(world: &World) -> usize {
    TABLES.iter().map(|table| world.rows(*table)).sum()
}

/// A handler's call of the built-in object, which it awaits with this completion.
fn call(handler: StreamHandler, text: &str, completion: Option<u32>) -> state::AttemptEffect {
    let parameter = Bytes::copy_from_slice(text.as_bytes());
    let service_name = "restate.streams".to_owned();
    let handler_name = "any".to_owned();
    // Each call has a completion of its own for the id.
    let invocation_id_notification_idx =
        100 + xxhash_rust::xxh3::xxh3_64(format!("{handler:?}{text}").as_bytes()) as u32 / 2;
    let command = match completion {
        Some(result_completion_id) => effect::command(
            MessageType::Call,
            &wire::CallCommand {
                service_name,
                handler_name,
                parameter,
                invocation_id_notification_idx,
                result_completion_id,
                ..Default::default()
            },
        ),
        None => effect::command(
            MessageType::OneWayCall,
            &wire::OneWayCallCommand {
                service_name,
                handler_name,
                parameter,
                invocation_id_notification_idx,
                ..Default::default()
            },
        ),
    };
    let mut callee = effect::call("restate.streams", Some("Chat/ada/answer"), "get", 0).callee.unwrap();
    callee.stream = Some(Box::new(state::StreamCall {
        rejection: None,
        path: Some(path()),
        limits: Some(LIMITS),
        handler: handler as i32,
    }));
    state::AttemptEffect { callee: Some(callee), ..command }
}

fn kill(world: &mut World, id: &InvocationId) {
    let kill = state::Operate { id: Bytes::from(id), operation: state::Operation::Kill as i32, ..Default::default() };
    world.apply(world.partition(id), Kind::Operate(kill));
}

#[test]
fn a_retry_gets_the_first_reply_until_its_deadline_and_never_has_an_effect() {
    let mut world = with_stream();
    let change = ChangeStream { request: Some(state::StreamRequest { id: "r".into(), deadline: 5000 }), ..append("1") };
    let first = apply(&mut world, change.clone());
    apply(&mut world, append("2"));
    assert_eq!(apply(&mut world, change.clone()), first);
    world.now = 5000;
    apply(&mut world, append("3"));
    assert_eq!(world.rows(Table::StreamRequest), 0);
    assert_eq!(apply(&mut world, change).status(), Status::Late);
    assert_eq!(texts(&read(&world, None)), ["1", "2", "3"]);
}

#[test]
fn a_higher_epoch_fences_the_lower_one_and_a_repeat_succeeds_after_the_close() {
    let mut world = with_stream();
    let close = ChangeStream { closes: true, ..append("") };
    for (change, status) in [
        (produced("p", 1, 1), Status::ProducerGap),
        (produced("p", 1, 0), Status::Done),
        (produced("p", 1, 0), Status::Repeated),
        (produced("p", 2, 1), Status::EpochNotStarted),
        (produced("p", 2, 0), Status::Done),
        (produced("p", 1, 1), Status::OldEpoch),
        (close.clone(), Status::Done),
        (close, Status::Repeated),
        (produced("p", 2, 0), Status::Repeated),
        (produced("p", 2, 1), Status::Closed),
    ] {
        assert_eq!(apply(&mut world, change.clone()).status(), status, "{change:?}");
    }
    assert_eq!(texts(&read(&world, None)), ["1.0", "2.0"]);
}

/// Applies commands as one record, without the harness's check after each of them.
fn apply_together(world: &mut World, changes: impl Iterator<Item = ChangeStream>) -> Vec<Reply> {
    let commands = changes.map(|change| state::Command { kind: Some(Kind::ChangeStream(Box::new(change))) });
    let batch = state::Batch { at: world.now, commands: commands.collect(), ..Default::default() };
    let applied = StateMachine::new(PartitionId(0), 1).apply(&mut world.stores[0], Lsn(100), batch);
    assert_eq!(world.stores[0].check(), Ok(()));
    applied.unwrap().replies
}

#[test]
fn a_full_stream_and_one_with_all_its_producers_reject_only_what_exceeds_the_limit() {
    let mut world = with_stream();
    apply_together(&mut world, (0..10_000).map(|number| produced(&number.to_string(), 0, 0)));
    assert_eq!(apply(&mut world, produced("new", 0, 0)).status(), Status::TooManyProducers);
    let limited = |change| ChangeStream { limits: Some(state::StreamLimits { size_max: 30_005, ..LIMITS }), ..change };
    assert_eq!(apply(&mut world, limited(produced("7", 0, 1))).status(), Status::Done);
    assert_eq!(apply(&mut world, limited(produced("7", 0, 2))).status(), Status::Full);
    assert_eq!(apply(&mut world, limited(append("12"))).status(), Status::Done);
    assert_eq!(apply(&mut world, produced("7", 0, 2)).status(), Status::Done, "the rejection has not used the number");
}

#[test]
fn streams_that_one_record_creates_at_the_same_path_stay_apart() {
    use StreamOperation::{Create, Delete};
    let mut world = World::new(1);
    let changes = [(Create, "1"), (Delete, ""), (Create, "2"), (Delete, ""), (Create, "3")];
    let replies = apply_together(&mut world, changes.into_iter().map(|(kind, text)| operation(kind, text)));
    assert_eq!(texts(&read(&world, None)), ["3"]);
    let Reply::Stream(first) = &replies[0] else { panic!() };
    assert_eq!(read(&world, first.end.map(From::Offset)).status(), Status::UnknownOffset);
}

#[test]
fn an_offset_that_a_recovery_has_lost_is_unknown_also_when_the_stream_has_grown_again() {
    let mut world = with_stream();
    let kept = apply(&mut world, append("1")).end;
    let lost = apply(&mut world, append("2")).end;
    world.recover(PartitionId(0), 1);
    for text in ["3", "4"] {
        assert_eq!(read(&world, lost.map(From::Offset)).status(), Status::UnknownOffset);
        apply(&mut world, append(text));
    }
    assert_eq!(read(&world, lost.map(From::Offset)).status(), Status::UnknownOffset);
    assert_eq!(texts(&read(&world, kept.map(From::Offset))), ["3", "4"]);
}

#[test]
fn a_read_by_message_begins_with_the_append_that_contains_it() {
    let mut world = with_stream();
    apply(&mut world, ChangeStream { messages: 3, ..append("0,1,2") });
    apply(&mut world, append("3"));
    let first = |message| read(&world, Some(From::Message(message))).start.unwrap().messages;
    assert_eq!([0, 2, 3, 4, u64::MAX].map(first), [0, 0, 3, 4, 4]);
}

#[test]
fn each_use_postpones_the_expiry_and_an_expired_stream_leaves_no_rows() {
    let mut world = with_stream();
    for seq in 0..50 {
        world.now += 9000;
        assert_eq!(apply(&mut world, produced("p", 0, seq)).status(), Status::Done);
    }
    apply(&mut world, append(&"1".repeat(PAGE_BYTES + 1)));
    world.now += 9000;
    apply(&mut world, operation(StreamOperation::Renew, ""));
    world.now += 10_999;
    world.apply(PartitionId(0), world.purge(1000));
    assert_eq!(read(&world, None).chunks.len(), 50);
    world.now += 1;
    assert_eq!(read(&world, None).status(), Status::UnknownStream);
    count_costs();
    while rows(&world) > 0 {
        let before = rows(&world);
        world.apply(PartitionId(0), world.purge(10));
        assert!((1..=11).contains(&(before - rows(&world))));
    }
    assert!(take_costs().largest_read < 1000, "no deletion reads the large append");
}

#[test]
fn a_clock_in_doubt_deletes_no_stream() {
    let mut world = with_stream();
    world.now = 1_000_000;
    world.expiry = Some(2000);
    world.apply(PartitionId(0), world.purge(1000));
    assert_eq!(apply(&mut world, append("1")).status(), Status::Done);
}

#[test]
fn an_append_costs_the_same_in_a_long_stream() {
    let mut world = with_stream();
    let cost = |world: &mut World| {
        count_costs();
        apply(world, append("1"));
        let costs = take_costs();
        (costs.reads, costs.scanned, costs.writes)
    };
    let first = cost(&mut world);
    apply_together(&mut world, (0..1000).map(|_| append("1")));
    assert_eq!(cost(&mut world), first);
}

#[test]
fn a_killed_owner_closes_its_stream_after_its_last_append() {
    let mut world = World::new(8);
    let callers = (0..).map(|key| world.invoke("Obj", Some(&key.to_string()), "go"));
    let callers = Vec::from_iter(callers.take(4));
    let caller = *callers.iter().find(|caller| world.partition(caller) != world.partition(&path().id())).unwrap();
    let calls = [(StreamHandler::Own, ""), (StreamHandler::AppendMessage, "[1]"), (StreamHandler::AppendMessage, "2")];
    world.effects(&caller, calls.map(|(handler, text)| call(handler, text, None)).into());
    kill(&mut world, &caller);
    world.deliver(2);
    let page = read(&world, None);
    assert_eq!((texts(&page), page.end().messages, page.is_closed), (vec!["[1]", "2"], 2, true));
    assert_eq!(world.rows(Table::Invocation), callers.len(), "the calls have created no invocation");
}

#[test]
fn the_retention_of_an_owned_stream_begins_when_its_owner_ends() {
    let mut world = World::new(1);
    let owner = world.invoke("Svc", None, "go");
    world.effects(&owner, vec![call(StreamHandler::Own, "", None)]);
    world.now += 100 * LIMITS.retention_ms;
    apply(&mut world, append("1"));
    world.effects(&owner, vec![output("1"), end()]);
    let page = read(&world, None);
    assert_eq!((texts(&page), page.is_closed), (vec!["1"], true));
    world.now += 2 * LIMITS.retention_ms;
    let late = apply(&mut world, append("2"));
    assert_eq!(late.status(), Status::UnknownStream);
}

#[test]
fn only_the_last_owner_closes_a_stream_and_later_calls_are_rejected() {
    let mut world = World::new(1);
    let [first, second, late] = [(); 3].map(|()| world.invoke("Svc", None, "go"));
    for owner in [first, second] {
        world.effects(&owner, vec![call(StreamHandler::Own, "", None)]);
    }
    world.effects(&first, vec![output("1"), end()]);
    assert!(!read(&world, None).is_closed);
    world.effects(&second, vec![output("1"), end()]);
    assert!(read(&world, None).is_closed);
    world.transcript.clear();
    let calls = [("1", None), ("2", Some(1))].map(|(text, awaited)| call(StreamHandler::AppendMessage, text, awaited));
    world.effects(&late, calls.into());
    for line in ["rejected a send with 409", "cannot append: the stream is closed"] {
        assert!(world.transcript.contains(line), "{}", world.transcript);
    }
}

#[test]
fn a_handler_writes_in_its_own_scope() {
    let mut world = World::new(4);
    let caller = world.invoke_in_scope("acme");
    world.effects(&caller, vec![call(StreamHandler::AppendMessage, "1", None)]);
    world.deliver(1);
    let scoped = StreamPath { scope: Some("acme".to_owned()), ..path() };
    assert_eq!(texts(&read_path(&world, &scoped, None)), ["1"]);
    assert_eq!(read(&world, None).status(), Status::UnknownStream);
}

#[test]
fn version_7_has_no_streams() {
    let mut world = World::at_version(1, 7);
    assert_eq!(apply(&mut world, operation(StreamOperation::Create, "1")).status(), Status::Unsupported);
    assert_eq!(rows(&world), 0);
}

#[test]
fn a_salvage_deletes_a_stream_that_lacks_a_row_and_says_so() {
    let mut world = with_stream();
    for change in [produced("p", 0, 0), append(&"1".repeat(PAGE_BYTES + 1)), append("2")] {
        apply(&mut world, change);
    }
    let keys = world.stores[0].0.keys().filter(|key| TABLES.iter().any(|table| *table as u8 == key[0]));
    assert_eq!(keys.clone().count(), 7);
    for key in keys {
        let mut store = world.stores[0].clone();
        let losses = lose(&mut store, &BTreeSet::from([key.clone()]));
        let remains = store.0.keys().any(|key| key[0] == Table::Stream as u8);
        let is_derived = key[0] == Table::StreamExpiry as u8;
        assert_eq!((remains, losses.len()), (is_derived, usize::from(!is_derived)), "{key:x?}");
    }
}
