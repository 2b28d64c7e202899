//! The life of one Kafka client in its consumer group.
//!
//! A session reads the assigned partitions, delivers their records and stores the offsets of
//! accepted ones. One task owns all state. Start at [`Session::run`].
//!
//! A batch that is in flight when a session or an assignment ends may still be accepted. The next
//! reader sends it again, and the receiver ignores the duplicates.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use abide_partition_client::api::{IngestOutcome, Produced, Producer};
use abide_partition_client::source::{Batch, Source};
use abide_schema::Subscription;
use abide_types::PartitionId;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::BorrowedMessage;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::client::{self, Begin, ClientEvent, Consumer};
use crate::continuity::{Findings, ReusedOffsets};
use crate::health::{Health, NO_COORDINATOR, Sample, Verdict, has_consumer_protocol};
use crate::metrics::Metrics;
use crate::outages::{Cause, Share};
use crate::position::{Position, accepted_ends};
use crate::record::{Record, producer};
use crate::requests::{REQUEST_TIMEOUT, offsets, partition_list, partitions};
use crate::state::{RETRY_AFTER, Reader};
use crate::trace;

/// Maximum number of records that are read before the next batches are sent.
const ROUND_RECORDS_MAX: usize = 256;
/// After this time without room for records, partitions are paused and polling continues. Kafka
/// removes a consumer from its group that does not poll.
const PAUSE_AFTER: Duration = Duration::from_secs(3);
/// The pause between two checks of the topic's [continuity](crate::continuity), which also renew the checkpoints.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Why a session has ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionError {
    #[error(transparent)]
    Client(#[from] KafkaError),
    #[error(transparent)]
    Reused(#[from] ReusedOffsets),
    #[error("{NO_COORDINATOR}")]
    CutOff,
}

/// One partition of the topic, while it is assigned to this client.
struct Assignment {
    /// Distinguishes this assignment from earlier ones of the same partition.
    assignment: u64,
    producer: Producer,
    source: Source<Produced>,
    /// Records before this offset are older than the subscription, or done. `None` if it wants all.
    start: Option<i64>,
    /// The offset for the next checkpoint: all records before it are done.
    done: Option<i64>,
    /// The lowest expected offset.
    next: i64,
    position: Position,
    /// Whether the group has no offset, so that the first check has to ask the cluster what it has accepted.
    lacks_begin: bool,
    /// The record that cannot be converted and the ones after it, or the records that wait for the first check.
    held: VecDeque<Record>,
    /// Whether a check of the continuity has released the partition. Before, its records could belong to a new topic.
    is_checked: bool,
    retry: Option<Retry>,
    duplicates_logged: bool,
    metrics: Metrics,
}

impl Assignment {
    /// Lets the client commit that all offsets up to and including this one are done.
    fn store(&mut self, consumer: &Consumer, subscription: &Subscription, partition: i32, offset: i64) {
        self.position.on_stored(offset);
        self.done = Some(offset + 1);
        // Fails if the partition was just revoked; the event follows.
        if let Err(error) = consumer.store_offset(&subscription.topic, partition, offset) {
            tracing::debug!(subscription = %subscription.id, partition, offset, %error, "cannot store offset");
        }
    }
}

/// When the conversion of a record is retried.
struct Retry {
    at: Instant,
    pause: Duration,
}

/// An accepted batch.
struct Delivered {
    partition: i32,
    assignment: u64,
    batch: Batch<Produced>,
    outcome: IngestOutcome,
}

/// Whether reading is limited because too many bytes of records are not accepted yet.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BackPressure {
    /// There is room for more records.
    Off,
    /// The client is not polled since this time.
    Since(Instant),
    /// The client is polled, but all partitions are paused.
    Paused,
}

type Delivery = Pin<Box<dyn Future<Output = Delivered> + Send>>;
/// The first offset of a partition that still exists; `None` if the request failed.
type LowWatermark = Pin<Box<dyn Future<Output = (i32, Option<i64>)> + Send>>;

/// A finished check of the continuity.
struct Checked {
    /// The assignments when it began, by partition, and whether they had records that waited.
    assignments: BTreeMap<i32, (u64, bool)>,
    findings: Result<Findings, ReusedOffsets>,
    /// The offset after the highest accepted one, by partition, for those whose group has no offset.
    accepted: BTreeMap<i32, i64>,
    lacks_topic: bool,
}

/// The state of one client's assignments and deliveries.
pub(crate) struct Session<'a> {
    reader: &'a mut Reader,
    consumer: Arc<Consumer>,
    events: mpsc::UnboundedReceiver<ClientEvent>,
    health: Health,
    assigned: BTreeMap<i32, Assignment>,
    last_assignment: u64,
    in_flight: FuturesUnordered<Delivery>,
    /// Size of all records that were converted and are not accepted. Held records do not count,
    /// because a blocked partition must not stop the others.
    bytes: usize,
    back_pressure: BackPressure,
    low_watermarks: FuturesUnordered<LowWatermark>,
    /// The running check of the continuity, if there is one.
    checks: FuturesUnordered<Pin<Box<dyn Future<Output = Checked> + Send>>>,
    next_check: Instant,
    /// Size of the records that wait for a check.
    unchecked_bytes: usize,
    /// Whether any record was accepted.
    pub(crate) progress: bool,
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        self.reader.reporter.set_share(None);
        for partition in self.assigned.keys() {
            self.reader.reporter.clear(Cause::Blocked(*partition));
        }
    }
}

impl<'a> Session<'a> {
    pub(crate) fn new(
        reader: &'a mut Reader,
        consumer: Arc<Consumer>,
        events: mpsc::UnboundedReceiver<ClientEvent>,
    ) -> Self {
        // The first check finds a missing topic before the client counts as working.
        let first_pause = if has_consumer_protocol(&reader.properties) { Duration::ZERO } else { CHECK_INTERVAL };
        Self {
            health: Health::new(&reader.properties),
            reader,
            consumer,
            events,
            assigned: BTreeMap::new(),
            last_assignment: 0,
            in_flight: FuturesUnordered::new(),
            bytes: 0,
            back_pressure: BackPressure::Off,
            low_watermarks: FuturesUnordered::new(),
            checks: FuturesUnordered::new(),
            next_check: Instant::now() + first_pause,
            unchecked_bytes: 0,
            progress: false,
        }
    }

    /// Joins the group and consumes until `stop` or a permanent error.
    pub(crate) async fn run(&mut self, stop: &CancellationToken) -> Result<(), SessionError> {
        let consumer = Arc::clone(&self.consumer);
        consumer.subscribe(&[&self.reader.subscription.topic])?;
        let mut stream = consumer.stream();
        loop {
            self.update_back_pressure()?;
            let pause_at = match self.back_pressure {
                BackPressure::Since(since) => Some(since + PAUSE_AFTER),
                BackPressure::Off | BackPressure::Paused => None,
            };
            let retry = self.next_retry();
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                Some(event) = self.events.recv() => {
                    self.on_client_event(event)?;
                    self.store_idle_positions()?;
                    if self.health.is_cut_off() {
                        return Err(SessionError::CutOff);
                    }
                }
                Some(delivered) = self.in_flight.next(), if !self.in_flight.is_empty() => {
                    self.on_delivered(delivered);
                }
                changed = self.reader.schema.changed() => {
                    if changed.is_err() {
                        return Ok(());
                    }
                    self.retry_blocked(None)?;
                }
                () = sleep_until(retry.unwrap_or_else(Instant::now)), if retry.is_some() => {
                    self.retry_blocked(Some(Instant::now()))?;
                }
                Some((partition, first)) = self.low_watermarks.next(), if !self.low_watermarks.is_empty() => {
                    self.on_low_watermark(partition, first)?;
                }
                () = sleep_until(pause_at.unwrap_or_else(Instant::now)), if pause_at.is_some() => {
                    self.pause_all()?;
                }
                Some(checked) = self.checks.next(), if !self.checks.is_empty() => self.on_checked(checked)?,
                () = sleep_until(self.next_check), if self.checks.is_empty() => self.begin_check(),
                Some(message) = stream.next(), if pause_at.is_none() && !self.awaits_check() => {
                    let mut ready = BTreeSet::new();
                    self.on_message(message, &mut ready)?;
                    for _ in 1..ROUND_RECORDS_MAX {
                        if self.is_full() || self.awaits_check() {
                            break;
                        }
                        let Some(Some(message)) = stream.next().now_or_never() else { break };
                        self.on_message(message, &mut ready)?;
                    }
                    for (partition, to) in ready {
                        self.send(partition, to);
                    }
                }
            }
        }
    }

    /// Whether so many records wait for a check that no more can be read.
    fn awaits_check(&self) -> bool {
        self.reader.options.inflight_bytes_max <= self.unchecked_bytes
    }

    fn begin_check(&mut self) {
        self.next_check = Instant::now() + CHECK_INTERVAL;
        let assignments: BTreeMap<_, _> = self
            .assigned
            .iter()
            .map(|(partition, assigned)| (*partition, (assigned.assignment, !assigned.held.is_empty())))
            .collect();
        let partitions = assignments.keys().copied().collect();
        let check = self.reader.continuity().check(Arc::clone(&self.consumer), partitions);
        let without_begin = self.assigned.iter().filter(|(_, assigned)| assigned.lacks_begin);
        let producers = without_begin.map(|(partition, assigned)| (*partition, assigned.producer.id.clone()));
        let accepted = accepted_ends(self.reader.partitions.clone(), producers.collect());
        let done = self.assigned.iter().filter_map(|(partition, assigned)| Some((*partition, assigned.done?)));
        let renewal = self.reader.checkpoints().renew(done.collect());
        let lacks_topic = self.lacks_topic();
        self.checks.push(Box::pin(async move {
            let (findings, accepted, (), lacks_topic) = tokio::join!(check, accepted, renewal, lacks_topic);
            Checked { assignments, findings, accepted, lacks_topic }
        }));
    }

    /// Whether the broker says that the topic does not exist. Only in the classic protocol does the client report that.
    fn lacks_topic(&self) -> impl Future<Output = bool> + use<> {
        let is_possible = self.assigned.is_empty() && has_consumer_protocol(&self.reader.properties);
        let consumer = Arc::clone(&self.consumer);
        let topic = self.reader.subscription.topic.clone();
        let ask = move || partitions(&consumer, &topic).is_ok_and(|found| found.is_empty());
        async move { is_possible && tokio::task::spawn_blocking(ask).await.unwrap_or(false) }
    }

    /// Releases the partitions that the check has covered. An empty one has no mark yet, so its first record needs
    /// another check.
    fn on_checked(&mut self, checked: Checked) -> Result<(), SessionError> {
        let Findings { marked, ends } = checked.findings?;
        if checked.lacks_topic {
            return Err(KafkaError::MessageConsumption(RDKafkaErrorCode::UnknownTopicOrPartition).into());
        }
        for (partition, end) in ends {
            self.assigned.entry(partition).and_modify(|assigned| assigned.position.on_end(end));
        }
        let mut ready = BTreeSet::new();
        for (partition, (assignment, has_waited)) in checked.assignments {
            if let Some(assigned) = self.assigned.get_mut(&partition)
                && assigned.assignment == assignment
                && std::mem::take(&mut assigned.lacks_begin)
                && let Some(expected) = checked.accepted.get(&partition).copied().max(assigned.start)
            {
                assigned.position.expect_at(expected);
            }
            if let Some(assigned) = self.assigned.get_mut(&partition)
                && (assigned.assignment, assigned.is_checked) == (assignment, false)
                && (has_waited || marked.contains(&partition))
            {
                assigned.is_checked = true;
                self.convert_held(partition, &mut ready)?;
            }
        }
        for (partition, to) in ready {
            self.send(partition, to);
        }
        let unchecked = self.assigned.values().filter(|assigned| !assigned.is_checked);
        self.unchecked_bytes = unchecked.flat_map(|assigned| &assigned.held).map(Record::bytes).sum();
        Ok(())
    }

    fn on_client_event(&mut self, event: ClientEvent) -> KafkaResult<()> {
        let id = self.reader.subscription.id;
        match event {
            ClientEvent::Assigned(partitions) => {
                tracing::info!(subscription = %id, partitions = ?partitions.keys(), "partitions assigned");
                self.on_rebalance();
                for (partition, begin) in partitions {
                    self.assign(partition, begin);
                }
                if self.back_pressure == BackPressure::Paused {
                    return self.pause_all();
                }
            }
            ClientEvent::Revoked(partitions) => {
                tracing::info!(subscription = %id, ?partitions, "partitions revoked");
                self.on_rebalance();
                for partition in partitions {
                    self.unassign(partition);
                }
            }
            ClientEvent::Sample(sample) => self.on_sample(&sample),
            ClientEvent::Failed(error) => return Err(error),
        }
        Ok(())
    }

    fn on_rebalance(&mut self) {
        self.health.on_rebalance();
        self.reader.reporter.set_share(None);
    }

    /// Stores the offsets after the last record of each partition, such as those of an aborted transaction. They would
    /// otherwise stay as lag. The client's position includes its last message, so none must be left to handle.
    fn store_idle_positions(&mut self) -> KafkaResult<()> {
        // The positions can belong to an assignment whose event is still to come.
        if !self.events.is_empty() {
            return Ok(());
        }
        let positions = offsets(&self.consumer.position()?)?;
        for (partition, assigned) in &mut self.assigned {
            if let Some(position) = positions.get(partition) {
                assigned.position.pass_over_to(*position);
            }
            let is_idle = assigned.held.is_empty() && assigned.source.is_idle();
            if let Some(offset) = assigned.position.unstored().filter(|_| is_idle) {
                assigned.store(&self.consumer, &self.reader.subscription, *partition, offset);
            }
        }
        Ok(())
    }

    fn on_sample(&mut self, sample: &Sample) {
        for (partition, assigned) in &mut self.assigned {
            let lost = sample.extents.get(partition).map_or(0, |extent| assigned.position.on_sample(*extent));
            if lost > 0 {
                assigned.metrics.lost.increment(lost);
                tracing::warn!(subscription = %self.reader.subscription.id, partition, offsets = lost,
                    "the broker has deleted records before they were read");
            }
        }
        // The client needs no connection for a paused partition.
        let is_paused = self.back_pressure == BackPressure::Paused;
        let fetching = self
            .assigned
            .iter()
            .filter(|(_, assigned)| !is_paused && assigned.retry.is_none())
            .map(|(partition, _)| *partition);
        let verdict = self.health.judge(sample, fetching, Instant::now());
        // Without a broker, the client only knows where the partitions ended earlier.
        let is_current = !matches!(verdict, Verdict::Failing(_));
        for assigned in self.assigned.values() {
            assigned.metrics.lag(assigned.position.lag().filter(|_| is_current));
        }
        let held = u32::try_from(self.assigned.len()).unwrap_or(u32::MAX);
        let share = || Share { group: self.reader.group().to_owned(), held, total: sample.partitions };
        self.reader.reporter.set_share((verdict == Verdict::Working).then(share));
        match verdict {
            Verdict::Working => {
                self.consumer.context().forget_error();
                self.reader.reporter.clear(Cause::Client);
            }
            Verdict::Failing(reason) => {
                let reason = self.consumer.context().explain(&reason);
                self.reader.reporter.set(Cause::Client, reason);
            }
            Verdict::Unknown => {}
        }
    }

    /// Drops the records of a partition that are not in flight. The next reader reads them again.
    fn unassign(&mut self, partition: i32) {
        if let Some(assigned) = self.assigned.remove(&partition) {
            self.bytes -= assigned.source.waiting_bytes();
            self.reader.reporter.clear(Cause::Blocked(partition));
        }
    }

    fn assign(&mut self, partition: i32, Begin { start, committed }: Begin) {
        self.unassign(partition);
        let subscription = &self.reader.subscription;
        let group = self.reader.group();
        self.next_check = Instant::now();
        self.last_assignment += 1;
        let assigned = Assignment {
            assignment: self.last_assignment,
            producer: Producer { id: producer(subscription, group, partition), subscription: Some(subscription.id) },
            source: Source::default(),
            start,
            done: committed.or(start),
            next: 0,
            position: Position::new(committed),
            lacks_begin: committed.is_none(),
            held: VecDeque::new(),
            is_checked: false,
            retry: None,
            duplicates_logged: false,
            metrics: Metrics::new(subscription, partition),
        };
        self.assigned.insert(partition, assigned);
    }

    /// Adds a record, and adds the lanes that have messages to send to `ready`.
    fn on_message(
        &mut self,
        message: KafkaResult<BorrowedMessage<'_>>,
        ready: &mut BTreeSet<(i32, PartitionId)>,
    ) -> KafkaResult<()> {
        // The poll that returned this message may have completed a rebalance before.
        while let Ok(event) = self.events.try_recv() {
            self.on_client_event(event)?;
        }
        let record = match message {
            Ok(message) => Record::from(&message),
            Err(error) if client::is_transient(&error) => {
                tracing::debug!(subscription = %self.reader.subscription.id, %error, "waiting for a broker");
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let partition = record.partition;
        match self.assigned.get(&partition) {
            None => self.assign(partition, Begin::default()),
            Some(assigned) if Some(record.offset) < assigned.start => return Ok(()),
            Some(assigned) if record.offset < assigned.next => {
                tracing::warn!(subscription = %self.reader.subscription.id, topic = self.reader.subscription.topic,
                    partition, offset = record.offset, "offsets went back; records that were accepted before are ignored");
                let begin = Begin { start: assigned.start, committed: Some(record.offset) };
                self.assign(partition, begin);
            }
            Some(_) => {}
        }
        if let Some(assigned) = self.assigned.get_mut(&partition) {
            assigned.next = record.offset + 1;
            assigned.position.on_record(record.offset);
            let bytes = record.bytes();
            assigned.held.push_back(record);
            if !assigned.is_checked {
                self.unchecked_bytes += bytes;
                self.next_check = Instant::now();
            } else if assigned.retry.is_none() {
                self.convert_held(partition, ready)?;
            }
        }
        Ok(())
    }

    /// Converts held records to invocations, up to the first one that cannot be converted. The
    /// records after it wait, to preserve their order.
    fn convert_held(&mut self, partition: i32, ready: &mut BTreeSet<(i32, PartitionId)>) -> KafkaResult<()> {
        let Some(assigned) = self.assigned.get_mut(&partition) else {
            return Ok(());
        };
        let subscription = &self.reader.subscription;
        let schema = self.reader.schema.borrow().clone();
        let keys = self.reader.partitions.service_keys();
        while let Some(record) = assigned.held.front() {
            match record.invocation(subscription, &assigned.producer.id, &schema, keys) {
                Ok(mut produced) => {
                    let secret_headers = &self.reader.options.secret_headers;
                    secret_headers.encrypt(&mut produced.invocation.headers);
                    let tracer = &self.reader.options.tracer;
                    if tracer.is_on() {
                        trace::read(tracer, subscription, &assigned.producer.id, record, &mut produced);
                    }
                    let to = self.reader.partitions.partition_of(&produced.invocation.id);
                    assigned.source.push(record.offset, to, record.bytes(), produced);
                    self.bytes += record.bytes();
                    ready.insert((partition, to));
                    assigned.held.pop_front();
                }
                Err(error) => {
                    let pause =
                        assigned.retry.take().map_or(RETRY_AFTER.0, |retry| (retry.pause * 2).min(RETRY_AFTER.1));
                    tracing::warn!(subscription = %subscription.id, topic = subscription.topic, partition,
                        offset = record.offset, %error, retry_in = ?pause,
                        "cannot convert a record to an invocation; its partition is blocked");
                    assigned.metrics.blocked.set(1.0);
                    let offset = record.offset;
                    let reason = format!("the record at offset {offset} blocks partition {partition}: {error}");
                    self.reader.reporter.set(Cause::Blocked(partition), reason);
                    let at = Instant::now() + pause;
                    assigned.retry = Some(Retry { at, pause });
                    // The records after it would only use memory.
                    let one = partition_list(&subscription.topic, [partition]);
                    return self.consumer.pause(&one);
                }
            }
        }
        if assigned.retry.take().is_some() {
            assigned.metrics.blocked.set(0.0);
            self.reader.reporter.clear(Cause::Blocked(partition));
            if self.back_pressure != BackPressure::Paused {
                let one = partition_list(&subscription.topic, [partition]);
                return self.consumer.resume(&one);
            }
        }
        Ok(())
    }

    fn next_retry(&self) -> Option<Instant> {
        let retries = self.assigned.values().filter_map(|assigned| assigned.retry.as_ref());
        retries.map(|retry| retry.at).min()
    }

    /// Retries the conversion of blocked records: all of them, or those that are due.
    fn retry_blocked(&mut self, due: Option<Instant>) -> KafkaResult<()> {
        let blocked: Vec<i32> = self
            .assigned
            .iter()
            .filter(|(_, assigned)| {
                let retry = assigned.retry.as_ref();
                retry.is_some_and(|retry| due.is_none_or(|now| retry.at <= now))
            })
            .map(|(partition, _)| *partition)
            .collect();
        for partition in blocked {
            let mut ready = BTreeSet::new();
            self.convert_held(partition, &mut ready)?;
            for (partition, to) in ready {
                self.send(partition, to);
            }
            self.fetch_low_watermark(partition);
        }
        Ok(())
    }

    /// Checks whether the blocking record still exists. An operator can skip it by deleting it from
    /// the topic.
    fn fetch_low_watermark(&mut self, partition: i32) {
        let waits_long = self.assigned.get(&partition).is_some_and(|assigned| {
            let retry = assigned.retry.as_ref();
            retry.is_some_and(|retry| retry.pause * 4 > RETRY_AFTER.1)
        });
        if !waits_long {
            return;
        }
        let consumer = Arc::clone(&self.consumer);
        let topic = self.reader.subscription.topic.clone();
        let asked = tokio::task::spawn_blocking(move || {
            let found = consumer.fetch_watermarks(&topic, partition, REQUEST_TIMEOUT);
            found.ok().map(|(first, _)| first)
        });
        self.low_watermarks.push(Box::pin(async move { (partition, asked.await.ok().flatten()) }));
    }

    fn on_low_watermark(&mut self, partition: i32, first: Option<i64>) -> KafkaResult<()> {
        let (Some(first), Some(assigned)) = (first, self.assigned.get_mut(&partition)) else {
            return Ok(());
        };
        let mut is_gone = false;
        while let Some(record) = assigned.held.pop_front_if(|record| record.offset < first) {
            tracing::warn!(subscription = %self.reader.subscription.id, partition, offset = record.offset,
                "skipped a blocking record that was deleted from its topic");
            assigned.metrics.lost.increment(1);
            is_gone = true;
        }
        if is_gone { self.retry_blocked(None) } else { Ok(()) }
    }

    /// Sends the next batch of a lane, unless one is in flight.
    fn send(&mut self, partition: i32, to: PartitionId) {
        let Some(assigned) = self.assigned.get_mut(&partition) else {
            return;
        };
        let bytes_max = self.reader.options.batch_bytes_max;
        let Some(batch) = assigned.source.next_batch(to, bytes_max) else {
            return;
        };
        let partitions = self.reader.partitions.clone();
        let producer = assigned.producer.clone();
        let assignment = assigned.assignment;
        self.in_flight.push(Box::pin(async move {
            let outcome = partitions.deliver(Some(&producer), &batch).await;
            Delivered { partition, assignment, batch, outcome }
        }));
    }

    fn on_delivered(&mut self, delivered: Delivered) {
        let Delivered { partition, assignment, batch, outcome } = delivered;
        self.progress = true;
        self.bytes -= batch.bytes;
        // The partition may have been revoked and assigned again while the batch was in flight.
        let assigned = self.assigned.get_mut(&partition);
        if let Some(assigned) = assigned.filter(|assigned| assigned.assignment == assignment) {
            assigned.metrics.accepted.increment(batch.offsets.len() as u64);
            assigned.metrics.duplicates.increment(outcome.known.into());
            if outcome.known > 0 && !assigned.duplicates_logged {
                assigned.duplicates_logged = true;
                tracing::info!(subscription = %self.reader.subscription.id, partition,
                    "ignoring records that were accepted before");
            }
            if let Some(offset) = assigned.source.accepted(batch.to, &batch.offsets) {
                assigned.store(&self.consumer, &self.reader.subscription, partition, offset);
            }
            self.send(partition, batch.to);
        }
    }

    fn is_full(&self) -> bool {
        self.bytes >= self.reader.options.inflight_bytes_max
    }

    /// Starts or ends back-pressure, whichever event has changed `bytes`.
    fn update_back_pressure(&mut self) -> KafkaResult<()> {
        if !self.is_full() {
            return self.resume_all();
        }
        if self.back_pressure == BackPressure::Off {
            self.back_pressure = BackPressure::Since(Instant::now());
        }
        Ok(())
    }

    fn resume_all(&mut self) -> KafkaResult<()> {
        if self.back_pressure == BackPressure::Paused {
            let unblocked = self.assigned.iter().filter(|(_, assigned)| assigned.retry.is_none());
            let unblocked = unblocked.map(|(partition, _)| *partition);
            let unblocked = partition_list(&self.reader.subscription.topic, unblocked);
            self.consumer.resume(&unblocked)?;
        }
        self.back_pressure = BackPressure::Off;
        Ok(())
    }

    fn pause_all(&mut self) -> KafkaResult<()> {
        tracing::warn!(subscription = %self.reader.subscription.id, bytes = self.bytes,
            "too many records are not accepted yet; pausing consumption");
        let all = partition_list(&self.reader.subscription.topic, self.assigned.keys().copied());
        self.back_pressure = BackPressure::Paused;
        self.consumer.pause(&all)
    }
}
