//! In-memory partitions for tests of crates that use a [`PartitionClient`].
//!
//! The client is real; [`FakePartitions`] replaces the leaders. It answers calls with their input,
//! records signals, messages and scans, and returns the rows that a test inserts.

#![allow(clippy::unwrap_used, reason = "runs in tests only")]

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use abide_partition_client::api::{
    Accepted, Finished, HeldMemory, IngestOutcome, InvocationInfo, InvocationStatus, Outcome,
};
use abide_partition_client::protocol::{Mode, Request, Response};
use abide_partition_client::ranking::{Candidate, Candidates, Ranking, RankingRequest};
use abide_partition_client::scan::{AttemptInfo, ScanPage, ScanRequest, ScanRow};
use abide_partition_client::summary::{Listed, PartitionSummary, StatusCount, SummaryFilter};
use abide_partition_client::troubles::{Part, Trouble, TroubleCounts, TroubleSum};
use abide_partition_client::{Leader, Leaders, LocalPartitions, PartitionClient, Responder};
use abide_rpc::proto::partition::instance_request::Kind as InstanceRequestKind;
use abide_rpc::proto::partition::{InstanceChange, InstanceChanges, InstanceRequest, InstancesPosition};
use abide_rpc::{Fabric, FabricOptions, Identity};
use abide_service_protocol::{Command, MessageType, NotificationId, RawEntry};
use abide_state_machine::keys::{self, Table};
use abide_state_machine::{Ended, outcome_from_stored, proto as state};
use abide_types::{Epoch, Generation, InvocationId, InvocationTarget, NodeId, PartitionId, Timestamp};
use bytes::Bytes;
use prost::Message as _;
use tokio::sync::{Notify, watch};

/// Names and values of headers.
pub type Headers = Vec<(String, String)>;

/// A call to an object with this key waits for [`FakePartitions::finish_one`].
pub const WAITING_KEY: &str = "wait";
/// The leader refuses calls to objects whose keys begin with this.
pub const OVERLOADED_KEYS: &str = "overloaded";

/// When all instances of services sent their last heartbeat.
const HEARTBEAT: Timestamp = Timestamp(2_000);

/// Maximum number of rows per page. Low, so that tests read several pages.
const PAGE_ROWS_MAX: usize = 2;

/// How many invocations a leader remembers of each ranking. Low, so that tests reach the end.
const RANKED_MAX: usize = 40;

/// Longer than a successful test waits.
const TIMEOUT: Duration = Duration::from_secs(20);

/// In-memory partitions, shared by all clones.
#[derive(Clone)]
pub struct FakePartitions {
    shared: Arc<Shared>,
}

struct Shared {
    count: u16,
    state: Mutex<State>,
    /// Number of waiting calls.
    waiting: watch::Sender<usize>,
    finish: Notify,
}

#[derive(Default)]
struct State {
    rows: BTreeMap<(PartitionId, Bytes), (Bytes, Option<AttemptInfo>)>,
    is_expiring: bool,
    drops_summaries: bool,
    scans: Vec<(PartitionId, ScanRequest)>,
    /// Scans that wait for their answer; `None` if scans are answered.
    held: Option<Vec<(PartitionId, ScanRequest, Responder)>>,
    results: HashMap<InvocationId, Finished>,
    signals: Vec<(NotificationId, Outcome)>,
    /// Number of batches to reject before the next one is accepted.
    refusals: usize,
    messages: Vec<(Headers, Bytes)>,
    /// The highest accepted position of each producer.
    positions: HashMap<Bytes, u64>,
    instance_changes: Vec<(String, InstanceChange)>,
    followers: Vec<(String, InstancesPosition, Responder)>,
}

impl FakePartitions {
    /// Creates `count` partitions without rows.
    pub fn new(count: u16) -> Self {
        Self {
            shared: Arc::new(Shared {
                count,
                state: Mutex::default(),
                waiting: watch::Sender::default(),
                finish: Notify::new(),
            }),
        }
    }

    /// Creates a client of these partitions. Must be called on a tokio runtime.
    pub fn client(&self) -> PartitionClient {
        let node = NodeId(1);
        let identity = Identity { fingerprint: 0, node, generation: Generation(1) };
        let leader = Leader { node, epoch: Epoch(1) };
        let leaders: Leaders = (0..self.shared.count).map(|partition| (PartitionId(partition), leader)).collect();
        // Because the sender is dropped, a rejected request fails instead of being retried.
        let (_, leaders) = watch::channel(leaders);
        PartitionClient::new(
            Fabric::new(identity, FabricOptions::default()),
            leaders,
            Arc::new(self.clone()),
            self.shared.count,
            Duration::from_mins(2),
        )
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock().unwrap()
    }

    /// Returns when exactly `count` calls wait.
    ///
    /// # Panics
    /// On timeout.
    pub async fn until_waiting(&self, count: usize) {
        let mut waiting = self.shared.waiting.subscribe();
        let reached = waiting.wait_for(|waiting| *waiting == count);
        let reached = tokio::time::timeout(TIMEOUT, reached).await;
        reached.expect("the count is reached").unwrap();
    }

    /// Number of waiting calls.
    pub fn waiting(&self) -> usize {
        *self.shared.waiting.borrow()
    }

    /// Completes one waiting call, or the next one if none waits.
    pub fn finish_one(&self) {
        self.shared.finish.notify_one();
    }

    /// The delivered signals.
    pub fn signals(&self) -> Vec<(NotificationId, Outcome)> {
        self.state().signals.clone()
    }

    /// Adds a completed invocation.
    pub fn insert_result(&self, id: InvocationId, finished: Finished) {
        self.state().results.insert(id, finished);
    }

    /// Rejects the next `count` batches of messages.
    pub fn refuse_batches(&self, count: usize) {
        self.state().refusals = count;
    }

    /// The input of every message that created an invocation, in order.
    pub fn messages(&self) -> Vec<Bytes> {
        let state = self.state();
        state.messages.iter().map(|(_, input)| input.clone()).collect()
    }

    /// The headers of every message that created an invocation, in order.
    pub fn headers(&self) -> Vec<Headers> {
        let state = self.state();
        state.messages.iter().map(|(headers, _)| headers.clone()).collect()
    }

    /// Inserts or replaces a row.
    pub fn insert_row(&self, partition: PartitionId, key: Bytes, value: Bytes) {
        self.state().rows.insert((partition, key), (value, None));
    }

    /// Inserts an invocation that was paused after a failure with this message.
    pub fn insert_paused(&self, id: InvocationId, [service, handler]: [&str; 2], message: &str) {
        let failure = state::Failure { code: 500, message: message.to_owned(), ..Default::default() };
        let row = state::Invocation {
            target: Some(state::Target {
                service: service.to_owned(),
                handler: handler.to_owned(),
                ..Default::default()
            }),
            status: state::Status::Paused.into(),
            last_failure: Some(Box::new(state::AttemptFailure { failure: Some(failure), ..Default::default() })),
            ..Default::default()
        };
        let partition = self.client().partition_of(&id);
        self.insert_row(partition, keys::invocation(&id), row.encode_to_vec().into());
    }

    /// Adds attempt information to the row of an invocation. The row must exist.
    pub fn insert_attempt(&self, partition: PartitionId, key: Bytes, attempt: AttemptInfo) {
        self.state().rows.get_mut(&(partition, key)).unwrap().1 = Some(attempt);
    }

    /// Makes summaries say that their counts can include expired invocations.
    pub fn begin_expiry(&self) {
        self.state().is_expiring = true;
    }

    /// Drops all further requests for summaries without an answer.
    pub fn drop_summaries(&self) {
        self.state().drops_summaries = true;
    }

    /// Stops answering scans.
    pub fn hold_scans(&self) {
        self.state().held = Some(Vec::new());
    }

    /// Answers the held scans, and all further ones.
    pub fn release_scans(&self) {
        let mut state = self.state();
        for (partition, request, responder) in state.held.take().unwrap_or_default() {
            responder.answer(Response::Scanned(state.page(partition, &request)));
        }
    }

    /// Drops the held scans without an answer, as a leader does that crashes.
    pub fn drop_scans(&self) {
        self.state().held = None;
    }

    /// The requested scans.
    pub fn scans(&self) -> Vec<(PartitionId, ScanRequest)> {
        self.state().scans.clone()
    }

    /// Clears the list of requested scans.
    pub fn forget_scans(&self) {
        self.state().scans.clear();
    }

    /// Answers with the input of the call. The call ends early if the client stops waiting.
    fn call(&self, invoke: state::Invoke, responder: Responder) {
        let target = InvocationTarget::from(&invoke.target.clone().unwrap_or_default());
        if target.key.as_ref().is_some_and(|key| key.starts_with(OVERLOADED_KEYS)) {
            return responder.answer(Response::Refused(abide_partition_client::Refusal::Key));
        }
        let waits = target.key.as_deref() == Some(WAITING_KEY);
        let response = Response::Finished(Finished {
            outcome: Outcome::Value(input_of(&invoke).1),
            expires_at: None,
            target,
            memory: HeldMemory::default(),
        });
        let Responder::Local(mut sender) = responder else {
            unreachable!("there is one node");
        };
        if !waits {
            // The client may have left.
            let _ = sender.send(response);
            return;
        }
        let shared = self.shared.clone();
        shared.waiting.send_modify(|waiting| *waiting += 1);
        tokio::spawn(async move {
            tokio::select! {
                () = sender.closed() => {}
                () = shared.finish.notified() => drop(sender.send(response)),
            }
            shared.waiting.send_modify(|waiting| *waiting -= 1);
        });
    }

    fn ingest(&self, invokes: Vec<state::Invoke>) -> Response {
        let mut state = self.state();
        if state.refusals > 0 {
            state.refusals -= 1;
            return Response::Overloaded;
        }
        let mut outcome = IngestOutcome::default();
        for invoke in invokes {
            if let Some(producer) = invoke.producer.clone() {
                let last = state.positions.get(&producer.id);
                if last.is_some_and(|last| producer.position <= *last) {
                    outcome.known += 1;
                    continue;
                }
                state.positions.insert(producer.id, producer.position);
            }
            state.messages.push(input_of(&invoke));
        }
        Response::IngestOutcome(outcome)
    }

    fn change_instance(&self, partition: PartitionId, request: InstanceRequest, responder: Responder) {
        let key = (partition, keys::instance(&request.service, &request.id));
        let mut state = self.state();
        let is_known = state.rows.contains_key(&key);
        let instance = match request.kind.unwrap() {
            InstanceRequestKind::Follow(known) => {
                state.followers.push((request.service, known, responder));
                return state.answer_followers();
            }
            InstanceRequestKind::Register(instance) => {
                let mut instance = state::Instance::decode(instance).unwrap();
                instance.position = state.instance_changes.len() as u64 + 1;
                let instance = Bytes::from(instance.encode_to_vec());
                state.rows.insert(key, (instance.clone(), None));
                instance
            }
            _ if !is_known => return responder.answer(Response::NotFound),
            InstanceRequestKind::Renew(_) => return responder.answer(Response::Done),
            InstanceRequestKind::Remove(_) => {
                state.rows.remove(&key);
                Bytes::new()
            }
        };
        let id = request.id;
        let change = InstanceChange { id, instance };
        state.instance_changes.push((request.service, change));
        state.answer_followers();
        responder.answer(Response::Done);
    }

    fn scan(&self, partition: PartitionId, request: ScanRequest, responder: Responder) {
        let mut state = self.state();
        state.scans.push((partition, request.clone()));
        match &mut state.held {
            Some(held) => held.push((partition, request, responder)),
            None => responder.answer(Response::Scanned(state.page(partition, &request))),
        }
    }
}

impl State {
    /// Answers the followers of instances for whom there are changes.
    fn answer_followers(&mut self) {
        let position = InstancesPosition { epoch: 1, change: self.instance_changes.len() as u64 };
        for (service, known, responder) in std::mem::take(&mut self.followers) {
            let missed = &self.instance_changes[usize::try_from(known.change).unwrap()..];
            let changes = missed.iter().filter(|(changed, _)| *changed == service);
            let changes: Vec<_> = changes.map(|(_, change)| change.clone()).collect();
            let complete = known.epoch == position.epoch;
            if complete && changes.is_empty() {
                self.followers.push((service, known, responder));
                continue;
            }
            responder.answer(Response::InstanceChanges(InstanceChanges {
                position: Some(position),
                complete,
                changes,
            }));
        }
    }

    fn page(&self, partition: PartitionId, request: &ScanRequest) -> ScanPage {
        let mut page = ScanPage::default();
        for range in &request.ranges {
            let keys = (partition, range.start.clone())..(partition, range.end.clone());
            for ((_, key), (value, attempt)) in self.rows.range(keys) {
                if page.rows.len() == request.rows_max.min(PAGE_ROWS_MAX) {
                    page.next = Some(key.clone());
                    return page;
                }
                let is_instance = key.first() == Some(&(Table::Instance as u8));
                page.rows.push(ScanRow {
                    key: key.clone(),
                    value: value.clone(),
                    omitted_bytes: 0,
                    attempt: attempt.clone().filter(|_| request.attempts).map(Box::new),
                    last_heartbeat_at: (request.attempts && is_instance).then_some(HEARTBEAT),
                });
            }
        }
        page
    }

    fn invocations(&self, partition: PartitionId) -> impl Iterator<Item = (InvocationId, state::Invocation)> {
        let table = Table::Invocation;
        let rows = self.rows.range((partition, keys::table_start(table))..(partition, keys::table_end(table)));
        rows.filter_map(|((_, key), (value, _))| {
            Some((keys::parse_invocation(key)?, state::Invocation::decode(value.clone()).ok()?))
        })
    }

    fn candidates(&self, partition: PartitionId, request: &RankingRequest) -> Candidates {
        let mut candidates = Candidates::default();
        for (id, row) in self.invocations(partition) {
            let service = &row.target.clone().unwrap_or_default().service;
            let is_wanted =
                (request.services.is_empty() || request.services.contains(service)) && request.has_status(row.status());
            let rank = match request.ranking {
                Ranking::Newest => Some(row.created_at),
                Ranking::Oldest => Some(!row.created_at),
                Ranking::LastModified if row.status() == state::Status::Invoked => Some(Candidate::UNKNOWN_RANK),
                Ranking::LastModified if row.status() != state::Status::Completed => Some(row.modified_at),
                ranking => Ended::of(id, &row).and_then(|ended| ranking.of_completed(&ended)),
            };
            candidates
                .listed
                .extend(rank.filter(|rank| is_wanted && request.has_rank(*rank)).map(|rank| Candidate { rank, id }));
            candidates.rows_of_scan += 1;
        }
        candidates.truncate(request.limit.min(RANKED_MAX));
        candidates
    }

    /// The counts, and the first invocations in the order of the filter.
    fn summary(&self, partition: PartitionId, filter: &SummaryFilter) -> PartitionSummary {
        let mut latest = Vec::new();
        let mut counts = Vec::new();
        let mut invoked = Vec::new();
        let mut resting = Vec::new();
        let mut troubles = BTreeMap::<Part, TroubleSum>::new();
        for (id, row) in self.invocations(partition) {
            let created_at = Timestamp(row.created_at);
            latest.push(Listed { created_at, id });
            invoked.extend((row.status() == state::Status::Invoked).then_some(id));
            resting.extend(abide_state_machine::Resting::of(&row).map(|resting| (resting.destination, 1)));
            if let Some(trouble) = Trouble::of(&row) {
                let known = troubles.entry(Part::of(&trouble));
                let one = TroubleSum::of(&trouble);
                known.and_modify(|trouble_sum| trouble_sum.add(&one)).or_insert(one);
            }
            let status = InvocationStatus::of_stored(row.status());
            let service = row.target.unwrap_or_default().service;
            let is_same = |count: &&mut StatusCount| count.status == status && count.service == service;
            match counts.iter_mut().find(is_same) {
                Some(same) => same.count += 1,
                None => counts.push(StatusCount { service, status, count: 1 }),
            }
        }
        latest.sort_by(|one, other| filter.compare(one, other));
        latest.truncate(filter.limit);
        PartitionSummary {
            counts,
            latest,
            forgotten: None,
            candidates: filter.ranking.as_ref().map(|request| self.candidates(partition, request)),
            is_expiring: self.is_expiring,
            invoked: filter.lists_invoked.then_some(invoked),
            resting: filter.counts_resting.then_some(resting),
            troubles: filter
                .counts_troubles
                .then(|| TroubleCounts { counts: troubles.into_iter().collect(), complete: true }),
            complete: true,
        }
    }
}

impl LocalPartitions for FakePartitions {
    fn ask(&self, partition: PartitionId, request: Request, responder: Responder) {
        let response = match request {
            Request::Invoke { invoke, mode: Mode::Call } => return self.call(invoke, responder),
            Request::Scan(request) => return self.scan(partition, request, responder),
            Request::Invoke { .. } => Response::Accepted(Accepted { new: true, execute_at: None }),
            Request::Ingest(invokes) => self.ingest(invokes),
            Request::Propose(state::command::Kind::Signal(signal)) => {
                self.state().signals.push(read_signal(signal));
                Response::Done
            }
            Request::Propose(state::command::Kind::MutateEntry(_)) => {
                Response::OperateOutcome(abide_state_machine::OperateOutcome::Done)
            }
            Request::Attach(id) | Request::Output(id) => match self.state().results.get(&id) {
                Some(finished) => Response::Finished(finished.clone()),
                None => Response::NotFound,
            },
            Request::Get(id) => match self.state().results.get(&id) {
                Some(finished) => Response::Infos(vec![completed(partition, id, finished)]),
                None => Response::NotFound,
            },
            Request::ChangeInstance(request) => {
                return self.change_instance(partition, request, responder);
            }
            Request::Summarize(_) if self.state().drops_summaries => return,
            Request::Summarize(filter) => Response::Summary(self.state().summary(partition, &filter)),
            other => panic!("the fake does not answer {other:?}"),
        };
        responder.answer(response);
    }
}

fn completed(partition: PartitionId, id: InvocationId, finished: &Finished) -> InvocationInfo {
    InvocationInfo {
        id,
        partition,
        scope: None,
        tenant: None,
        target: finished.target.clone(),
        status: InvocationStatus::Completed,
        idempotency_key: None,
        invoked_by: None,
        created_at: Timestamp(0),
        modified_at: Timestamp(0),
        execute_at: None,
        deployment: None,
        journal_length: 0,
        retry_count: 0,
        next_retry_at: None,
        restarted_as: None,
        code_version: None,
        last_failure: None,
        outcome: Some(finished.outcome.clone()),
    }
}

fn input_of(invoke: &state::Invoke) -> (Headers, Bytes) {
    let entry = RawEntry { ty: MessageType::Input.code(), payload: invoke.input.clone() };
    match Command::decode(&entry) {
        Ok(Command::Input { headers, value }) => (headers, value),
        other => panic!("{other:?}"),
    }
}

fn read_signal(signal: state::Signal) -> (NotificationId, Outcome) {
    use state::signal::Signal;
    let id = match signal.signal.unwrap() {
        Signal::Index(index) => NotificationId::Signal(index),
        Signal::Name(name) => NotificationId::NamedSignal(name),
    };
    (id, outcome_from_stored(signal.outcome.unwrap()))
}
