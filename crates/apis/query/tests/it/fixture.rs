//! In-memory partitions with rows, and a query engine that reads them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_access::Visible;
use abide_fake_partitions::FakePartitions;
use abide_partition_client::scan::AttemptInfo;
use abide_query::{Cluster, EmptySource, Format, QueryEngine, QueryError, QueryOptions, Sources};
use abide_schema::{
    Defaults, Deployment, HttpVersion, Overrides, ProtocolType, Schema, ServiceDefinition, ServiceRevision, StateLimits,
};
use abide_service_protocol::{Notification, Outcome, RawEntry};
use abide_state_machine::keys;
use abide_state_machine::proto::{self as state, Status};
use abide_types::{
    DeploymentId, HandlerKind, InvocationId, InvocationTarget, Lsn, PartitionKey, ServiceKind, Timestamp, partition_of,
};
use bytes::Bytes;
use datafusion::arrow::array::{Array as _, Int64Array};
use datafusion::arrow::ipc::reader::StreamReader;
use futures::StreamExt as _;
use prost::Message as _;
use serde_json::Value;
use tokio::sync::watch;

pub(crate) const PARTITIONS: u16 = 8;
/// Creation time of the rows. Their retention ends long after any test run.
pub(crate) const CREATED: u64 = 1_795_000_000_000;
pub(crate) const YEARS_MS: u64 = 100 * 365 * 86_400_000;

/// Inserts rows into in-memory partitions.
pub(crate) struct Rows(pub(crate) FakePartitions);

impl Default for Rows {
    fn default() -> Self {
        Self(FakePartitions::new(PARTITIONS))
    }
}

pub(crate) fn target(service: &str, key: Option<&str>, handler: &str) -> InvocationTarget {
    InvocationTarget {
        service: service.to_owned(),
        key: key.map(str::to_owned),
        handler: handler.to_owned(),
        service_kind: match key {
            Some(_) => ServiceKind::VirtualObject,
            None => ServiceKind::Service,
        },
        handler_kind: match key {
            Some(_) => HandlerKind::Exclusive,
            None => HandlerKind::Plain,
        },
    }
}

pub(crate) fn id_of(target: &InvocationTarget, number: u128) -> InvocationId {
    target.invocation_id(None, number)
}

impl Rows {
    pub(crate) fn put(&mut self, key: PartitionKey, row: Bytes, value: impl Into<Bytes>) {
        let partition = partition_of(key, PARTITIONS);
        self.0.insert_row(partition, row, value.into());
    }

    pub(crate) fn invocation(
        &mut self,
        number: u128,
        target: &InvocationTarget,
        status: Status,
        change: impl FnOnce(&mut state::Invocation),
    ) -> InvocationId {
        let id = id_of(target, number);
        let at = CREATED + number as u64 * 1000;
        let mut row = state::Invocation {
            target: Some(target.into()),
            status: status as i32,
            created_at: at,
            modified_at: at + 5,
            journal_length: 1,
            command_count: 1,
            completion_retention_ms: YEARS_MS,
            journal_retention_ms: 86_400_000,
            ..Default::default()
        };
        change(&mut row);
        self.put(id.partition_key(), keys::invocation(&id), row.encode_to_vec());
        id
    }

    pub(crate) fn attempt(&mut self, id: InvocationId, attempt: AttemptInfo) {
        let partition = partition_of(id.partition_key(), PARTITIONS);
        self.0.insert_attempt(partition, keys::invocation(&id), attempt);
    }

    pub(crate) fn entry(&mut self, id: InvocationId, index: u32, entry: RawEntry) {
        let stored =
            state::JournalEntry { ty: entry.ty.into(), payload: entry.payload, at: CREATED, ..Default::default() };
        self.put(id.partition_key(), keys::journal(&id, index), stored.encode_to_vec());
    }
}

/// One invocation in each state, an object with state, and a journal.
pub(crate) fn rows() -> Rows {
    let mut rows = Rows::default();
    let (done, running) = add_attempted(&mut rows);
    add_waiting(&mut rows);
    add_journal(&mut rows, done);
    add_objects(&mut rows, running);
    rows
}

/// Two completed, one running and one failing invocation. Returns the first and the running one.
fn add_attempted(rows: &mut Rows) -> (InvocationId, InvocationId) {
    let greet = target("Greeter", None, "greet");
    let add = target("Counter", Some("k1"), "add");
    let done = rows.invocation(1, &greet, Status::Completed, |row| {
        row.completed_at = CREATED + 10;
        row.outcome =
            Some(state::Outcome { outcome: Some(state::outcome::Outcome::Success(Bytes::from_static(b"1"))) });
    });
    rows.invocation(2, &greet, Status::Completed, |row| {
        row.completed_at = CREATED + 10;
        row.outcome = Some(state::Outcome::failed(409, "killed"));
    });
    let running = rows.invocation(3, &add, Status::Invoked, |row| {
        row.invoked_by = Bytes::copy_from_slice(&done.to_bytes());
        row.invoked_by_target = Some(Box::new((&greet).into()));
        row.pinned = Some(state::Pinned {
            deployment: Bytes::copy_from_slice(&7u128.to_be_bytes()),
            protocol: 6,
            code_version: 0,
        });
    });
    rows.attempt(running, AttemptInfo { in_flight: true, started: 1, ..AttemptInfo::default() });
    let failing = rows.invocation(5, &target("Counter", Some("k2"), "add"), Status::Invoked, |_| ());
    rows.attempt(
        failing,
        AttemptInfo {
            started: 3,
            failure: Some(state::AttemptFailure {
                failure: Some(state::Failure {
                    code: 500,
                    message: "temporary".to_owned(),
                    stacktrace: Some("at line 1".to_owned()),
                    ..Default::default()
                }),
                documented_code: "RT0007".to_owned(),
                related_command: Some(state::RelatedCommand {
                    index: Some(1),
                    name: "flaky run".to_owned(),
                    ty: Some(0x0411),
                }),
                ..Default::default()
            }),
            ..AttemptInfo::default()
        },
    );
    (done, running)
}

/// A pending, a scheduled, a suspended and a paused invocation.
fn add_waiting(rows: &mut Rows) {
    let greet = target("Greeter", None, "greet");
    let add = target("Counter", Some("k1"), "add");
    rows.invocation(4, &add, Status::Inboxed, |row| {
        row.inboxed_at = CREATED;
        row.journal_length = 0;
    });
    rows.invocation(6, &greet, Status::Scheduled, |row| {
        row.execute_at = CREATED + 1_000_000;
        row.scheduled_at = CREATED;
    });
    rows.invocation(7, &greet, Status::Suspended, |row| {
        let any = abide_service_protocol::Await::any_of([
            abide_service_protocol::NotificationId::Completion(1),
            abide_service_protocol::NotificationId::Signal(1),
        ]);
        row.awaiting = any.unwrap().into_bytes();
    });
    rows.invocation(8, &greet, Status::Paused, |row| {
        row.last_failure = Some(Box::new(state::AttemptFailure {
            failure: Some(state::Failure { code: 500, message: "gave up".to_owned(), ..Default::default() }),
            ..Default::default()
        }));
    });
}

fn add_journal(rows: &mut Rows, done: InvocationId) {
    rows.entry(done, 0, RawEntry::input(vec![], Bytes::from_static(b"1")));
    rows.entry(done, 1, Notification::run(3, Outcome::Value(Bytes::from_static(b"2"))).into_entry());
    let event = state::JournalEvent {
        at: CREATED,
        after_index: 1,
        kind: Some(state::journal_event::Kind::Paused(state::AttemptFailure::default())),
    };
    rows.put(done.partition_key(), keys::event(&done, 0), event.encode_to_vec());
}

fn add_objects(rows: &mut Rows, running: InvocationId) {
    for (key, name, value) in [("k1", "count", &b"6"[..]), ("k1", "raw", &[255, 254]), ("k2", "count", b"1")] {
        rows.put(PartitionKey::of_key(key), keys::state("Counter", key, name.as_bytes()), value.to_vec());
    }
    let waiting = id_of(&target("Counter", Some("k1"), "add"), 4);
    rows.put(PartitionKey::of_key("k1"), keys::inbox("Counter", "k1", Lsn(9), 0), waiting.to_bytes().to_vec());
    rows.put(PartitionKey::of_key("k1"), keys::lock("Counter", "k1"), running.to_bytes().to_vec());
    let promise = state::Promise { outcome: Some(state::Outcome::failed(500, "bad")), ..Default::default() };
    rows.put(PartitionKey::of_key("w"), keys::promise("Signup", "w", "done"), promise.encode_to_vec());
}

/// A schema with the object `Counter`. `Signup` is not registered.
fn registry() -> Schema {
    let counter = ServiceDefinition {
        name: "Counter".to_owned(),
        kind: ServiceKind::VirtualObject,
        public: true,
        documentation: None,
        metadata: BTreeMap::new(),
        overrides: Overrides::default(),
        declared: abide_schema::Declared::default(),
        state_limits: StateLimits::default(),
        streams: abide_schema::StreamSettings::default(),
        handlers: BTreeMap::new(),
    };
    let deployment = Deployment {
        id: DeploymentId(9),
        uri: "http://endpoint/?code=secret".to_owned(),
        role: None,
        id_token: None,
        protocol_type: ProtocolType::BidiStream,
        http_version: HttpVersion::Http2,
        requests: Default::default(),
        additional_headers: BTreeMap::new(),
        metadata: BTreeMap::new(),
        created_at: Timestamp(CREATED),
        min_protocol_version: 5,
        max_protocol_version: 6,
        sdk_version: None,
        services: BTreeMap::from([(counter.name.clone(), ServiceRevision::new(1, Arc::new(counter)))]),
    };
    Schema::new([deployment], Defaults::default())
}

pub(crate) struct Sql {
    pub(crate) partitions: FakePartitions,
    pub(crate) engine: QueryEngine,
    /// What the client of the queries may read.
    pub(crate) visible: Visible,
    _schema: watch::Sender<Arc<Schema>>,
}

pub(crate) fn sql() -> Sql {
    sql_with(rows(), QueryOptions::default())
}

pub(crate) fn sql_with(rows: Rows, options: QueryOptions) -> Sql {
    sql_with_sources(rows, options, Arc::new(EmptySource))
}

pub(crate) fn sql_with_cluster(cluster: Arc<dyn Cluster>) -> Sql {
    sql_with_sources(rows(), QueryOptions::default(), cluster)
}

fn sql_with_sources(rows: Rows, options: QueryOptions, cluster: Arc<dyn Cluster>) -> Sql {
    let Rows(partitions) = rows;
    let (sender, schema) = watch::channel(Arc::new(registry()));
    let sources = Sources { partitions: partitions.client(), schema, cluster, limits: Arc::new(EmptySource) };
    Sql { partitions, engine: QueryEngine::new(options, sources), visible: Visible::everything(), _schema: sender }
}

impl Sql {
    pub(crate) async fn bytes(&self, text: &str, format: Format) -> Result<Vec<u8>, QueryError> {
        let mut answer = self.engine.query(text.to_owned(), format, self.visible.clone()).await?;
        let mut bytes = Vec::new();
        while let Some(piece) = answer.next().await {
            bytes.extend(piece?);
        }
        Ok(bytes)
    }

    pub(crate) async fn ask(&self, text: &str) -> Result<Vec<Value>, QueryError> {
        let bytes = self.bytes(text, Format::Json).await?;
        let mut answer: Value = serde_json::from_slice(&bytes).unwrap();
        match answer["rows"].take() {
            Value::Array(rows) => Ok(rows),
            other => panic!("{other}"),
        }
    }

    #[track_caller]
    pub(crate) fn rows(&self, text: &str) -> impl Future<Output = Vec<Value>> {
        let text = text.to_owned();
        async move {
            let rows = self.ask(&text).await;
            rows.unwrap_or_else(|error| panic!("{text}: {error}"))
        }
    }

    /// The first column of the first row of an Arrow stream, as the CLI reads counts.
    pub(crate) async fn count(&self, text: &str) -> i64 {
        let bytes = self.bytes(text, Format::Arrow).await.unwrap();
        let batch = StreamReader::try_new(&bytes[..], None).unwrap().next();
        let column = batch.unwrap().unwrap().column(0).clone();
        column.as_any().downcast_ref::<Int64Array>().unwrap().value(0)
    }

    /// The number of partitions that a query reads.
    pub(crate) async fn partitions(&self, text: &str) -> usize {
        self.partitions.forget_scans();
        self.rows(text).await;
        let scans = self.partitions.scans();
        scans.iter().map(|(partition, _)| partition).collect::<BTreeSet<_>>().len()
    }
}
