//! The layout of the store: all tables and their keys.
//!
//! A key is the number of its table, followed by big-endian fields, so that rows sort in scan order. Strings inside a
//! key are prefixed with their length (u32), so that no key is a prefix of an unrelated one.
//!
//! Each [`Table`] is described as `key` → value, with the size of each field in bytes. `key service` stands for the key
//! and the service of an object or workflow. The *empty key* is the table's number alone; some tables store their own
//! status there.

use abide_types::{InvocationId, Lsn, PartitionId, PartitionKey, QueueId, RunTag, Timestamp};
use bytes::{BufMut, Bytes};
use std::borrow::Cow;

use crate::convert::tag_to_stored;
use crate::invocations::lane::LaneId;
use crate::messages::position::OutboxPosition;
use crate::proto;

/// The tables. The numbers are durable: never reuse or change them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Table {
    /// `id(24)` → `Invocation`.
    Invocation = 1,
    /// `id(24) index(4)` → `JournalEntry`. Since version 6, row 0 can contain the next entries too.
    Journal = 2,
    /// `id(24)` → empty: the invoked invocations that are not in the backlog. A new leader starts them.
    Invoked = 3,
    /// `key service state-key` → the value of a state entry. Empty if [`Table::StateValue`] has a reference instead.
    State = 4,
    /// `key service` → id(24) of the invocation that holds the lock of the object; since version 3
    /// followed by lsn(8) index(4), its former position in the inbox.
    Lock = 5,
    /// `key service lsn(8) index(4)` → what waits for the lock of the object, in order of arrival. The value is the
    /// id(24) of an invocation, or 24 bytes of 0 and a `MutateState`, or 24 bytes of 1 and a `MutateEntry`.
    Inbox = 6,
    /// `key service name` → `Promise`.
    Promise = 7,
    /// `due(8) kind(1) id(24) completion(4)` → `Timer`.
    Timer = 8,
    /// `partition(2) lsn(8) index(4)` → `Message`; since version 3
    /// `partition(2) 255(1) term(8) lsn(8) index(4)`, which sorts after the older ones.
    Outbox = 9,
    /// `partition(2)` → lsn(8) index(4): the last message received from that partition; followed by
    /// term(8) if that is not 0, and since version 13 by the own record(8) in which that term has replaced another.
    Inbound = 10,
    /// `id(24) number(4)` → `JournalEvent`.
    Event = 11,
    /// `producer` → position(8): the last position accepted from that producer.
    Producer = 12,
    /// `queue(24)` → empty: the paused queues.
    Queue = 13,
    /// Empty key → version(4) term(8) epoch(8): what the leader announced. Since version 3. The secret key(16) can
    /// follow, then the keeper's leases(8), and then a 1 if plain services have many partition keys.
    Term = 14,
    /// `key service name lsn(8) index(4)` → `Sink` that waits for the promise. Since version 3.
    PromiseWaiter = 15,
    /// `id(24) lsn(8) index(4)` → `Sink` that waits for the result, for the waiters that do not fit into the row of the
    /// invocation. Since version 3.
    Sink = 16,
    /// `id(24)` → `Schedule`. The id is derived from the name. Since version 4.
    Schedule = 17,
    /// `service id` → `Instance`. Since version 5.
    Instance = 18,
    /// `key service` → at(8): when an object whose state expires was last used. Since version 5. Empty key → see
    /// `ExpireState.position`.
    StateUse = 19,
    /// `lane(16) order(8) index(4) id(24)` → empty: the invoked invocations that wait on disk. Since
    /// version 6.
    Backlog = 20,
    /// `lane(16)` → `StoredLane`: the lanes of the backlog that are not empty. Since version 6.
    Lane = 21,
    /// `hash(8) id(24)` → empty: the invocations by the hash of a name, such as an idempotency key or a label's value.
    /// Empty key → 1 if the table has all invocations, otherwise 0. Since version 6.
    Name = 22,
    /// `id(24)` → empty: the invocations that are not completed. This table and the following ones exist since version
    /// 7.
    ///
    /// Empty key → the first id(24) that this table, `Tally` and `Expiry` do not cover yet. That value is empty when
    /// they cover all invocations.
    Unfinished = 23,
    /// `until(8) hash(16)` → `Tally`: counts the completed invocations whose retention ends by `until`.
    Tally = 24,
    /// `due(8) hash(16) number(4)` → `ExpiryPage`: invocations that expire at `due`. The hash is that of their tally,
    /// with all bits inverted if only their journals expire.
    Expiry = 25,
    /// `key service state-key` → `SharedValue`: the reference to the value of a large state entry.
    StateValue = 26,
    /// `piece(24)` → bytes of a value, or the names of other pieces.
    Piece = 27,
    /// `piece(24)` → references(8): the number of references to the piece. If it is 0, since(8) follows, the
    /// incarnation of the record that removed the last one.
    PieceUse = 28,
    /// `since(8) piece(24)` → empty: the pieces without references, in the order in which they lost the last one.
    Garbage = 29,
    /// `id(24)` → `Stream`. The id is derived from the path. This table and the next four exist since version 8.
    Stream = 30,
    /// `id(24) incarnation(8) 0 messages(8)` → `StreamChunk` that ends after this number of messages; and
    /// `id(24) incarnation(8) 1 producer` → `StreamProducer`.
    StreamPart = 31,
    /// The key of a chunk → its data, if that is large.
    StreamData = 32,
    /// `deadline(8) request` → `StreamReply`.
    StreamRequest = 33,
    /// `due(8) id(24) incarnation(8)` → empty: when to check whether a stream has expired. If `due` is 0, the stream is
    /// deleted but its parts remain. The value is then the key at which their deletion continues.
    StreamExpiry = 34,
    /// `owner(24) run(4) id(24)` → empty: the restarts that use the ids of awakeables of an earlier run. Since version
    /// 8. For an owner with a secret, the key is `owner(24) 0(4) secret(14) id(24)`.
    Restart = 35,
    /// `id(24) hash(16) index(4)` → 1 for a failure, otherwise 0: the notifications of a long journal, by the hash of
    /// their ids. Since version 8.
    Notification = 36,
    /// Empty key → lsn(8) time(8) of each of the last announcements; see [`crate::lineage`]. Since version 10.
    Lineage = 37,
    /// `id(24)` → empty: the invocations that have completed with a failure. Empty key → time(8) from which the table
    /// has all retained ones. Since version 13.
    Failed = 38,
}

/// The purpose of a timer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum TimerKind {
    /// Completes a sleep.
    Sleep = 0,
    /// Starts a scheduled invocation.
    Start = 1,
    /// Deletes the state and promises of a workflow. Since version 3. Since version 12, only a retention of less than a
    /// minute needs it.
    Expire = 2,
    /// Lets the leader compute the next step of a schedule, whose id replaces that of the
    /// invocation. Since version 4.
    Schedule = 3,
    /// Kills further callees of a killed invocation with a long journal. Since version 8.
    Kill = 4,
}

/// The fields of a timer's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimerKey {
    /// When it fires.
    pub due: Timestamp,
    /// Its purpose.
    pub kind: TimerKind,
    /// The invocation that it belongs to.
    pub invocation: InvocationId,
    /// The completion id of the sleep.
    pub completion_id: u32,
}

/// The fields of a tally's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TallyId {
    /// The rounded end of the retention; see [`crate::counted_until`]. 0 for invocations without a retention, which are
    /// not listed.
    pub until: Timestamp,
    /// A hash of `until` and the service. For failures, it also covers the handler and usually their cause.
    pub(crate) hash: u128,
}

fn start(table: Table, capacity: usize) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + capacity);
    key.put_u8(table as u8);
    key
}

fn put_text(key: &mut Vec<u8>, text: &str) {
    key.put_u32(text.len() as u32);
    key.put_slice(text.as_bytes());
}

/// The first key of `table`.
pub fn table_start(table: Table) -> Bytes {
    start(table, 0).into()
}

/// The first key after `table`.
pub fn table_end(table: Table) -> Bytes {
    Bytes::copy_from_slice(&[table as u8 + 1])
}

/// The first key after all keys with this `prefix`. It always exists, because prefixes start with
/// the number of a table.
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            break;
        }
    }
    Bytes::from(end)
}

fn with_id(table: Table, id: &InvocationId, extra: usize) -> Vec<u8> {
    let mut key = start(table, InvocationId::LENGTH + extra);
    key.put_slice(&id.to_bytes());
    key
}

/// Key of [`Table::Invocation`].
pub fn invocation(id: &InvocationId) -> Bytes {
    with_id(Table::Invocation, id, 0).into()
}

/// Reads a key of [`Table::Invocation`], [`Table::Invoked`], [`Table::Unfinished`] or [`Table::Failed`].
pub fn parse_invocation(key: &[u8]) -> Option<InvocationId> {
    InvocationId::from_bytes(key.get(1..)?)
}

/// Key of [`Table::Journal`].
pub fn journal(id: &InvocationId, index: u32) -> Bytes {
    let mut key = with_id(Table::Journal, id, 4);
    key.put_u32(index);
    key.into()
}

/// Key of [`Table::Schedule`].
pub fn schedule(id: &InvocationId) -> Bytes {
    with_id(Table::Schedule, id, 0).into()
}

/// Prefix of the instances of a service in [`Table::Instance`].
pub fn instances_of(service: &str) -> Bytes {
    objects_of(Table::Instance, service)
}

/// Key of [`Table::Instance`].
pub fn instance(service: &str, id: &str) -> Bytes {
    let mut key = start(Table::Instance, 4 + service.len() + id.len());
    put_text(&mut key, service);
    key.put_slice(id.as_bytes());
    key.into()
}

/// The service and the id in a key of [`Table::Instance`].
pub fn parse_instance(key: &[u8]) -> Option<(&str, &str)> {
    let (service, id) = take_text(key.get(1..)?)?;
    Some((service, std::str::from_utf8(id).ok()?))
}

/// Key of [`Table::Event`].
pub fn event(id: &InvocationId, number: u32) -> Bytes {
    let mut key = with_id(Table::Event, id, 4);
    key.put_u32(number);
    key.into()
}

/// Prefix of an invocation's rows in [`Table::Event`].
pub fn events_of(id: &InvocationId) -> Bytes {
    with_id(Table::Event, id, 0).into()
}

/// Reads a key of [`Table::Journal`] or [`Table::Event`].
pub fn parse_journal(key: &[u8]) -> Option<(InvocationId, u32)> {
    let (id, index) = key.get(1..)?.split_at_checked(InvocationId::LENGTH)?;
    let index = u32::from_be_bytes(index.try_into().ok()?);
    Some((InvocationId::from_bytes(id)?, index))
}

/// Key of [`Table::Queue`].
pub fn queue(id: &QueueId) -> Bytes {
    let mut key = start(Table::Queue, QueueId::LENGTH);
    key.put_slice(&id.to_bytes());
    key.into()
}

/// Reads a key of [`Table::Queue`].
pub fn parse_queue(key: &[u8]) -> Option<QueueId> {
    QueueId::from_bytes(key.strip_prefix(&[Table::Queue as u8])?)
}

/// The service name in the rows of objects and workflows. In a scope it is `scope/service`, so that
/// scopes have separate rows. Neither part can contain a slash.
pub fn service_in<'a>(concurrency_scope: Option<&proto::ConcurrencyScope>, service: &'a str) -> Cow<'a, str> {
    match concurrency_scope {
        None => Cow::Borrowed(service),
        Some(concurrency_scope) => Cow::Owned(format!("{}/{service}", concurrency_scope.scope)),
    }
}

/// Splits the result of [`service_in`] into the optional scope and the service.
pub fn scope_and_service(service: &str) -> (Option<&str>, &str) {
    match service.split_once('/') {
        Some((scope, service)) => (Some(scope), service),
        None => (None, service),
    }
}

/// Key of [`Table::Invoked`].
pub fn invoked(id: &InvocationId) -> Bytes {
    with_id(Table::Invoked, id, 0).into()
}

/// Key of [`Table::Unfinished`].
pub fn unfinished(id: &InvocationId) -> Bytes {
    with_id(Table::Unfinished, id, 0).into()
}

/// Key of [`Table::Failed`].
pub fn failed(id: &InvocationId) -> Bytes {
    with_id(Table::Failed, id, 0).into()
}

fn with_number(table: Table, number: u64, extra: usize) -> Vec<u8> {
    let mut key = start(table, 8 + extra);
    key.put_u64(number);
    key
}

/// Returns the number with which a key begins, in tables such as [`Table::Tally`] or [`Table::Expiry`].
pub fn number_in(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(*key.get(1..)?.first_chunk()?))
}

/// Prefix of the rows for a time in [`Table::Tally`].
pub fn tallies_until(until: Timestamp) -> Bytes {
    with_number(Table::Tally, until.0, 0).into()
}

/// Key of [`Table::Tally`].
pub(crate) fn tally(id: TallyId) -> Bytes {
    let mut key = with_number(Table::Tally, id.until.0, 16);
    key.put_u128(id.hash);
    key.into()
}

/// Reads a key of [`Table::Tally`].
pub(crate) fn parse_tally(key: &[u8]) -> Option<TallyId> {
    Some(TallyId { until: Timestamp(number_in(key)?), hash: u128::from_be_bytes(key.get(1 + 8..)?.try_into().ok()?) })
}

/// Prefix of the rows for a time in [`Table::Expiry`].
pub fn expiring_at(due: Timestamp) -> Bytes {
    with_number(Table::Expiry, due.0, 0).into()
}

/// Key of [`Table::Expiry`].
pub(crate) fn expiry(tally: TallyId, page: &proto::PageLink) -> Bytes {
    let mut key = with_number(Table::Expiry, page.due, 16 + 4);
    key.put_u128(tally.hash);
    key.put_u32(page.number);
    key.into()
}

/// The tally of the page with this key of [`Table::Expiry`]. The key lacks the time `until`.
pub(crate) fn tally_of_page(key: &[u8], until: Timestamp) -> Option<TallyId> {
    Some(TallyId { until, hash: u128::from_be_bytes(*key.get(1 + 8..)?.first_chunk()?) })
}

/// Key of [`Table::Piece`] or [`Table::PieceUse`].
pub(crate) fn piece(table: Table, id: &[u8]) -> Bytes {
    [&[table as u8], id].concat().into()
}

/// The first byte in the name of a leaf, which is a piece that contains bytes of a value.
pub(crate) const LEAF: u8 = 0;

/// Whether `key` is the key of a leaf in [`Table::Piece`].
pub(crate) fn is_leaf_row(key: &[u8]) -> bool {
    key.starts_with(&[Table::Piece as u8, LEAF])
}

/// Key of [`Table::Garbage`].
pub(crate) fn garbage(since: u64, piece: &[u8]) -> Bytes {
    let mut key = with_number(Table::Garbage, since, piece.len());
    key.put_slice(piece);
    key.into()
}

/// The name of the piece in a key of [`Table::Garbage`].
pub(crate) fn piece_in_garbage(key: &[u8]) -> &[u8] {
    key.get(1 + 8..).unwrap_or_default()
}

/// Key of [`Table::StateValue`] for a key of [`Table::State`].
pub(crate) fn state_value(state: &[u8]) -> Bytes {
    [&[Table::StateValue as u8], &state[1..]].concat().into()
}

/// Prefix of the rows in [`Table::Restart`] for the awakeables of one run.
pub(crate) fn restarts_of(owner: &InvocationId, run: RunTag) -> Bytes {
    let mut key = with_id(Table::Restart, owner, 4 + RunTag::SECRET_LENGTH);
    let (number, secret) = tag_to_stored(run);
    key.put_u32(number);
    key.put_slice(&secret);
    key.into()
}

/// Key of [`Table::Restart`].
pub(crate) fn restart(owner: &InvocationId, run: RunTag, id: &InvocationId) -> Bytes {
    [&restarts_of(owner, run)[..], &id.to_bytes()].concat().into()
}

/// Key of [`Table::Notification`].
pub(crate) fn notification(id: &InvocationId, hash: u128, index: u32) -> Bytes {
    let mut key = with_id(Table::Notification, id, 16 + 4);
    key.put_u128(hash);
    key.put_u32(index);
    key.into()
}

/// The hash of a name in [`Table::Name`].
pub(crate) fn name_hash(name: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64(name.as_bytes())
}

/// Prefix of the rows of a name in [`Table::Name`].
pub fn named(name: &str) -> Bytes {
    with_number(Table::Name, name_hash(name), 0).into()
}

/// Key of [`Table::Name`].
pub fn name(name: &str, id: &InvocationId) -> Bytes {
    hashed_name(name_hash(name), id)
}

/// Key of [`Table::Name`] for a [`name_hash`].
pub(crate) fn hashed_name(hash: u64, id: &InvocationId) -> Bytes {
    let mut key = with_number(Table::Name, hash, InvocationId::LENGTH);
    key.put_slice(&id.to_bytes());
    key.into()
}

/// The invocation in a key of [`Table::Name`].
pub fn parse_name(key: &[u8]) -> Option<InvocationId> {
    InvocationId::from_bytes(key.get(1 + 8..)?)
}

/// Key of [`Table::Lane`], or the prefix of a lane's rows in [`Table::Backlog`].
pub fn lane(table: Table, lane: LaneId) -> Bytes {
    let mut key = start(table, 16);
    key.put_u128(lane.0);
    key.into()
}

/// Key of [`Table::Backlog`].
pub fn backlog(id: &InvocationId, deferred: &proto::Deferred) -> Bytes {
    let mut key = start(Table::Backlog, 16 + 12 + InvocationId::LENGTH);
    key.put_u128(deferred.lane_id().0);
    key.put_u64(deferred.order);
    key.put_u32(deferred.index);
    key.put_slice(&id.to_bytes());
    key.into()
}

/// The order and the invocation in a key of [`Table::Backlog`].
pub fn parse_backlog(key: &[u8]) -> Option<(u64, InvocationId)> {
    let (order, rest) = key.get(1 + 16..)?.split_first_chunk::<8>()?;
    let id = InvocationId::from_bytes(rest.get(4..)?)?;
    Some((u64::from_be_bytes(*order), id))
}

fn with_object(table: Table, service: &str, object_key: &str, extra: usize) -> Vec<u8> {
    let mut key = start(table, 8 + service.len() + object_key.len() + extra);
    put_text(&mut key, object_key);
    put_text(&mut key, service);
    key
}

/// The fields of a key of [`Table::State`], [`Table::Lock`], [`Table::Inbox`] or
/// [`Table::Promise`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectKey<'a> {
    /// The key of the object or workflow.
    pub key: &'a str,
    /// Its service.
    pub service: &'a str,
    /// The remainder: the name of the state entry or promise, or the position in the inbox.
    pub rest: &'a [u8],
}

/// Parses a key that starts with an object.
pub fn parse_object(key: &[u8]) -> Option<ObjectKey<'_>> {
    let [object_key, service, rest] = split_object(key)?;
    Some(ObjectKey { key: str::from_utf8(object_key).ok()?, service: str::from_utf8(service).ok()?, rest })
}

/// The fields of an [`ObjectKey`] in their order, without the cost of checking that they are text.
#[inline]
pub fn split_object(key: &[u8]) -> Option<[&[u8]; 3]> {
    let (object_key, rest) = take_bytes(key.get(1..)?)?;
    let (service, rest) = take_bytes(rest)?;
    Some([object_key, service, rest])
}

fn take_text(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let (text, rest) = take_bytes(bytes)?;
    Some((str::from_utf8(text).ok()?, rest))
}

#[inline]
fn take_bytes(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    rest.split_at_checked(u32::from_be_bytes(*length) as usize)
}

/// Prefix of the rows of all objects with this key, in a table whose keys start with an object.
pub fn objects_of(table: Table, object_key: &str) -> Bytes {
    let mut prefix = start(table, 4 + object_key.len());
    put_text(&mut prefix, object_key);
    prefix.into()
}

/// Prefix of an object's rows, in a table whose keys start with an object.
pub fn object_of(table: Table, service: &str, object_key: &str) -> Bytes {
    with_object(table, service, object_key, 0).into()
}

/// Prefix of an invocation's rows, in a table whose keys start with an invocation id.
pub fn rows_of(table: Table, id: &InvocationId) -> Bytes {
    with_id(table, id, 0).into()
}

/// Prefix of the rows of one partition key, in a table whose keys start with an invocation id.
pub fn ids_of(table: Table, partition_key: PartitionKey) -> Bytes {
    let mut prefix = start(table, 8);
    prefix.put_u64(partition_key.0);
    prefix.into()
}

/// Prefix of an object's rows in [`Table::State`].
pub fn state_of(service: &str, object_key: &str) -> Bytes {
    with_object(Table::State, service, object_key, 0).into()
}

/// Key of [`Table::State`].
pub fn state(service: &str, object_key: &str, name: &[u8]) -> Bytes {
    let mut key = with_object(Table::State, service, object_key, name.len());
    key.put_slice(name);
    key.into()
}

/// Key of [`Table::StateUse`].
pub fn state_use(service: &str, object_key: &str) -> Bytes {
    with_object(Table::StateUse, service, object_key, 0).into()
}

/// Key of [`Table::Lock`].
pub fn lock(service: &str, object_key: &str) -> Bytes {
    with_object(Table::Lock, service, object_key, 0).into()
}

/// Prefix of an object's rows in [`Table::Inbox`].
pub fn inbox_of(service: &str, object_key: &str) -> Bytes {
    with_object(Table::Inbox, service, object_key, 0).into()
}

/// Key of [`Table::Inbox`].
pub fn inbox(service: &str, object_key: &str, lsn: Lsn, index: u32) -> Bytes {
    let mut key = with_object(Table::Inbox, service, object_key, 12);
    key.put_u64(lsn.0);
    key.put_u32(index);
    key.into()
}

/// Key of [`Table::Promise`].
pub fn promise(service: &str, workflow_key: &str, name: &str) -> Bytes {
    let mut key = with_object(Table::Promise, service, workflow_key, name.len());
    key.put_slice(name.as_bytes());
    key.into()
}

/// Key of [`Table::Sink`].
pub fn sink(id: &InvocationId, lsn: Lsn, index: u32) -> Bytes {
    let mut key = with_id(Table::Sink, id, 12);
    key.put_u64(lsn.0);
    key.put_u32(index);
    key.into()
}

/// Prefix of the rows of a promise in [`Table::PromiseWaiter`].
pub fn promise_waiters_of(service: &str, workflow_key: &str, name: &str) -> Bytes {
    promise_waiter_start(service, workflow_key, name, 0).into()
}

/// Key of [`Table::PromiseWaiter`].
pub fn promise_waiter(service: &str, workflow_key: &str, name: &str, lsn: Lsn, index: u32) -> Bytes {
    let mut key = promise_waiter_start(service, workflow_key, name, 12);
    key.put_u64(lsn.0);
    key.put_u32(index);
    key.into()
}

fn promise_waiter_start(service: &str, workflow_key: &str, name: &str, extra: usize) -> Vec<u8> {
    let extra = 4 + name.len() + extra;
    let mut key = with_object(Table::PromiseWaiter, service, workflow_key, extra);
    put_text(&mut key, name);
    key
}

/// Key of [`Table::Timer`].
pub fn timer(timer: &TimerKey) -> Bytes {
    let mut key = start(Table::Timer, 8 + 1 + InvocationId::LENGTH + 4);
    key.put_u64(timer.due.0);
    key.put_u8(timer.kind as u8);
    key.put_slice(&timer.invocation.to_bytes());
    key.put_u32(timer.completion_id);
    key.into()
}

/// Reads a key of [`Table::Timer`].
pub fn parse_timer(key: &[u8]) -> Option<TimerKey> {
    let rest = key.strip_prefix(&[Table::Timer as u8])?;
    let (due, rest) = rest.split_first_chunk::<8>()?;
    let (kind, rest) = rest.split_first()?;
    let (id, completion) = rest.split_at_checked(InvocationId::LENGTH)?;
    Some(TimerKey {
        due: Timestamp(u64::from_be_bytes(*due)),
        kind: match kind {
            0 => TimerKind::Sleep,
            1 => TimerKind::Start,
            2 => TimerKind::Expire,
            3 => TimerKind::Schedule,
            4 => TimerKind::Kill,
            _ => return None,
        },
        invocation: InvocationId::from_bytes(id)?,
        completion_id: u32::from_be_bytes(completion.try_into().ok()?),
    })
}

/// A marker that follows the partition in an outbox key if the key contains a term. Older keys have an LSN there, and
/// no LSN begins with this byte.
const WITH_TERM: u8 = u8::MAX;

/// Key of [`Table::Outbox`].
pub fn outbox(to: PartitionId, position: OutboxPosition) -> Bytes {
    let mut key = start(Table::Outbox, 23);
    key.put_u16(to.0);
    if position.term > 0 {
        key.put_u8(WITH_TERM);
        key.put_u64(position.term);
    }
    key.put_u64(position.lsn);
    key.put_u32(position.index);
    key.into()
}

/// The first key of [`Table::Outbox`] after all messages to the partition.
pub fn outbox_end(to: PartitionId) -> Bytes {
    let mut start = start(Table::Outbox, 2);
    start.put_u16(to.0);
    prefix_end(&start)
}

/// Reads a key of [`Table::Outbox`].
pub fn parse_outbox(key: &[u8]) -> Option<(PartitionId, OutboxPosition)> {
    let rest = key.strip_prefix(&[Table::Outbox as u8])?;
    let (to, rest) = rest.split_first_chunk::<2>()?;
    let (term, rest) = match rest {
        [WITH_TERM, rest @ ..] if rest.len() == 20 => {
            let (term, rest) = rest.split_first_chunk::<8>()?;
            (u64::from_be_bytes(*term), rest)
        }
        rest => (0, rest),
    };
    let (lsn, index) = rest.split_first_chunk::<8>()?;
    let position =
        OutboxPosition { term, lsn: u64::from_be_bytes(*lsn), index: u32::from_be_bytes(index.try_into().ok()?) };
    Some((PartitionId(u16::from_be_bytes(*to)), position))
}

/// Key of [`Table::Inbound`].
pub fn inbound(from: PartitionId) -> Bytes {
    let mut key = start(Table::Inbound, 2);
    key.put_u16(from.0);
    key.into()
}

/// Reads a key of [`Table::Inbound`].
pub fn parse_inbound(key: &[u8]) -> Option<PartitionId> {
    let from = key.strip_prefix(&[Table::Inbound as u8])?;
    Some(PartitionId(u16::from_be_bytes(from.try_into().ok()?)))
}

/// Key of [`Table::Producer`].
pub fn producer(id: &[u8]) -> Bytes {
    let mut key = start(Table::Producer, id.len());
    key.put_slice(id);
    key.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_pinned_bytes() {
        let id = InvocationId::new(PartitionKey(1), [2; 16]);
        assert_eq!(journal(&id, 3)[..], [&[2, 0, 0, 0, 0, 0, 0, 0, 1][..], &[2; 16], &[0, 0, 0, 3]].concat());
        assert_eq!(state("S", "k", b"n")[..], *b"\x04\0\0\0\x01k\0\0\0\x01Sn");
        let key = TimerKey { due: Timestamp(5), kind: TimerKind::Start, invocation: id, completion_id: 9 };
        assert_eq!(parse_timer(&timer(&key)), Some(key));
        assert_eq!(parse_journal(&journal(&id, 3)), Some((id, 3)));
        let object = ObjectKey { key: "k", service: "S", rest: b"n" };
        assert_eq!(parse_object(&state("S", "k", b"n")), Some(object));
        assert_eq!(ids_of(Table::Journal, PartitionKey(1))[..], journal(&id, 3)[..9]);
        assert_eq!(prefix_end(&[3, 255, 255])[..], [4]);
    }

    #[test]
    fn messages_sort_by_their_position() {
        let to = PartitionId(7);
        let mut keys = Vec::new();
        for (term, lsn, index) in [(0, 8, 9), (0, 1 << 55, 0), (3, 2, 0), (3, 2, 1), (4, 1, 0)] {
            let position = OutboxPosition { term, lsn, index };
            keys.push(outbox(to, position));
            assert_eq!(parse_outbox(&keys[keys.len() - 1]), Some((to, position)));
        }
        assert_eq!(keys[0][..], *b"\x09\0\x07\0\0\0\0\0\0\0\x08\0\0\0\x09");
        keys.push(outbox_end(to));
        keys.push(outbox(PartitionId(8), OutboxPosition::default()));
        assert!(keys.is_sorted());
    }

    #[test]
    fn parsers_do_not_panic_on_invalid_keys() {
        for length in 0..60 {
            let key = vec![Table::Timer as u8; length];
            let _ = (
                parse_timer(&key),
                parse_outbox(&key),
                parse_invocation(&key),
                parse_journal(&key),
                parse_object(&key),
            );
        }
    }
}
