//! Tests of all routes against a cluster in memory.

#![allow(clippy::unwrap_used, clippy::too_many_lines, reason = "tests")]

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::num::NonZeroUsize;
use std::sync::Mutex;
use std::time::Duration;

use abide_fake_partitions::FakePartitions;
use abide_invoker::{DiscoverError, DiscoverRequest, DiscoveredEndpoint, SerdesError, SerdesRequest};
use abide_metadata::keys;
use abide_partition_client::ObjectId;
use abide_partition_client::api::{
    DeploymentChoice, InvocationFilter, InvocationInfo, InvocationStatus, MayRead, NewInvocation, OperateOutcome,
    Operation, Outcome, RestartOptions, RestartOutcome, ResumeError, RouteError, ScheduleOutcome, StateChange,
    Unsuitable,
};
use abide_partition_client::rows::{JournalPayload, StateSummary};
use abide_partition_client::scan::ScanError;
use abide_partition_client::schedules::{Change, Schedule};
use abide_partition_client::streams::{Start, StreamChunk, StreamId, StreamPage};
use abide_partition_client::summary::{Listed, StatusCount, Summary, SummaryFilter};
use abide_schema::{Defaults, HttpVersion};
use abide_service_protocol::replay::{Recording, Verdict};
use abide_service_protocol::{Failure, manifest};
use abide_types::{
    DeploymentId, Feature, HandlerKind, InvocationId, InvocationTarget, PartitionId, PartitionKey, QueueId,
    ServiceKind, Timestamp,
};
use async_trait::async_trait;
use axum::body::Body;
use bytes::Bytes;
use expect_test::{Expect, expect};
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tower::ServiceExt;

mod access;
mod cluster;
mod compression;
mod deployments;
mod errors;
mod incidents;
mod invocation_events;
mod invocations;
mod kafka;
mod limits;
mod object_state;
mod payloads;
mod placement;
mod queries;
mod restarts;
mod schedules;
mod services;
mod size_limit;
mod spellings;
mod summary;
mod system;
mod ui_types;
mod unknown_names;
mod web_ui;

use super::*;
use crate::engine::{Engine, Membership, StoreError, WriteOutcome};

/// A cluster in memory: one endpoint, one schema, one rule book, and the same outcome for every operation.
struct FakeEngine {
    services: Arc<Mutex<Value>>,
    documents: Mutex<BTreeMap<&'static str, (u64, Bytes)>>,
    seen: watch::Sender<Arc<Schema>>,
    defaults: Defaults,
    /// Outcomes of the next writes, the last one first. Later writes succeed.
    write_outcomes: Arc<Mutex<Vec<WriteOutcome>>>,
    operated: Arc<Mutex<Result<OperateOutcome, Unsuitable>>>,
    restarted: Arc<Mutex<Result<RestartOutcome, Unsuitable>>>,
    /// The calls that change invocations and state.
    asked: Arc<Mutex<Vec<String>>>,
    /// Lists of invocations wait for a permit.
    gate: Arc<Semaphore>,
    schedules: Mutex<BTreeMap<String, Schedule>>,
    state_machine: Arc<Mutex<u32>>,
    partitions: Partitions,
}

#[async_trait]
impl Engine for FakeEngine {
    async fn runners(&self) -> abide_dial_in::Report {
        abide_dial_in::Report::default()
    }

    async fn discover(&self, request: DiscoverRequest) -> Result<DiscoveredEndpoint, DiscoverError> {
        if request.uri.contains("unreachable") {
            let reason = "connection refused".to_owned();
            return Err(DiscoverError::Unreachable { uri: request.uri, reason });
        }
        let protocol = if request.uri.contains("old-sdk") { 5 } else { 7 };
        let body = json!({
            "protocolMode": "BIDI_STREAM", "minProtocolVersion": 5, "maxProtocolVersion": protocol,
            "services": *self.services.lock().unwrap(),
        });
        let manifest = manifest::read(manifest::Response {
            content_type: Some("application/vnd.restate.endpointmanifest.v4+json"),
            server: None,
            body: body.to_string().as_bytes(),
        })?;
        Ok(DiscoveredEndpoint {
            manifest,
            sdk_version: Some("restate-sdk-typescript/1.17.2".to_owned()),
            http_version: HttpVersion::Http2,
        })
    }

    async fn serdes(&self, request: SerdesRequest<'_>) -> Result<Bytes, SerdesError> {
        match request.serde {
            "json" | "greet/input" => Ok(format!("{:?} {:?}", request.operation, request.body).into()),
            _ => Err(SerdesError::Status { status: StatusCode::NOT_FOUND, body: "no".to_owned() }),
        }
    }

    async fn replay(&self, _: DeploymentId, _: Recording) -> Verdict {
        Verdict::Compatible
    }

    fn partitions(&self) -> &Partitions {
        &self.partitions
    }

    async fn read_document(&self, key: &'static str) -> Result<(u64, Bytes), StoreError> {
        let documents = self.documents.lock().unwrap();
        Ok(documents.get(key).cloned().unwrap_or_default())
    }

    async fn write_document(
        &self,
        key: &'static str,
        version: u64,
        document: Vec<u8>,
    ) -> Result<WriteOutcome, StoreError> {
        let outcome = self.write_outcomes.lock().unwrap().pop();
        let mut documents = self.documents.lock().unwrap();
        let stored = documents.entry(key).or_default();
        if outcome == Some(WriteOutcome::Conflict) || stored.0 != version {
            return Ok(WriteOutcome::Conflict);
        }
        if key == keys::SCHEMA {
            let schema = Schema::from_json(&document, self.defaults.clone()).unwrap();
            self.seen.send_replace(Arc::new(schema.with_version(version + 1)));
        }
        *stored = (version + 1, document.into());
        Ok(outcome.unwrap_or(WriteOutcome::Written))
    }

    async fn pause_queue(&self, _: QueueId, _: bool) -> Result<(), RouteError> {
        Ok(())
    }

    async fn operate(&self, _: InvocationId, _: Operation) -> Result<OperateOutcome, RouteError> {
        Ok(self.operated.lock().unwrap().unwrap())
    }

    async fn resume(&self, _: InvocationId, deployment: DeploymentChoice) -> Result<OperateOutcome, ResumeError> {
        self.asked.lock().unwrap().push(format!("{deployment:?}"));
        Ok((*self.operated.lock().unwrap())?)
    }

    async fn restart(
        &self,
        id: InvocationId,
        options: RestartOptions,
    ) -> Result<(InvocationId, RestartOutcome), ResumeError> {
        let from = options.from;
        let deployment = options.deployment;
        let force = if options.force { " with force" } else { "" };
        self.asked.lock().unwrap().push(format!("from {from} {deployment:?}{force}"));
        let new = InvocationId::new(id.partition_key(), [9; 16]);
        Ok((new, (*self.restarted.lock().unwrap())?))
    }

    async fn change_state(&self, change: StateChange) -> Result<(), RouteError> {
        self.asked.lock().unwrap().push(format!("{change:?}"));
        Ok(())
    }

    async fn journal_payload(
        &self,
        id: InvocationId,
        index: u32,
        payload: JournalPayload,
    ) -> Result<Option<Bytes>, ScanError> {
        let known = id == known_id() && index == 1 && payload == JournalPayload::Input;
        Ok(known.then(|| PAYLOAD.into()))
    }

    async fn stream_page(&self, _: StreamId, _: Option<Start>) -> Result<StreamPage, RouteError> {
        let chunk = StreamChunk { data: r#"{"a": 1}, "b""#.into(), ..Default::default() };
        Ok(StreamPage { content_type: "application/json".to_owned(), chunks: vec![chunk], ..Default::default() })
    }

    async fn complete_stream_page(&self, _: StreamId, _: &mut StreamPage) -> Result<(), ScanError> {
        Ok(())
    }

    async fn state(&self, _: &ObjectId) -> Result<StateSummary, ScanError> {
        Ok(StateSummary { version: "v1".to_owned(), entries: vec![("count".to_owned(), PAYLOAD.len())] })
    }

    async fn state_value(&self, object: &ObjectId, name: &str) -> Result<Option<Bytes>, ScanError> {
        let known = ["k", "a/b"].contains(&object.key.as_str()) && name == "count";
        Ok(known.then(|| PAYLOAD.into()))
    }

    async fn get(&self, id: InvocationId) -> Result<Option<InvocationInfo>, RouteError> {
        Ok((id == known_id()).then(info))
    }

    async fn send(&self, invocation: NewInvocation) -> Result<(), RouteError> {
        let target = invocation.target;
        let input = invocation.input;
        let sent = format!("send {target} {input:?} {:?}", invocation.headers);
        self.asked.lock().unwrap().push(sent);
        Ok(())
    }

    async fn change_schedule(
        &self,
        name: &str,
        expected_version: Option<u64>,
        change: Change,
    ) -> Result<ScheduleOutcome, RouteError> {
        let mut schedules = self.schedules.lock().unwrap();
        let version = schedules.get(name).map_or(0, |schedule| schedule.version);
        if expected_version.is_some_and(|expected| expected != version) {
            return Ok(ScheduleOutcome::Conflict(version));
        }
        if version == 0 && !matches!(change, Change::Put(_)) {
            return Ok(ScheduleOutcome::NotFound);
        }
        let schedule = schedules.entry(name.to_owned()).or_default();
        schedule.name = name.to_owned();
        schedule.version += 1;
        match change {
            Change::Put(definition) => schedule.definition = Some(definition),
            Change::Pause(note) => {
                schedule.paused = true;
                schedule.note = note;
            }
            Change::Resume(_) => schedule.paused = false,
            Change::Backfill(wanted) if schedule.backfill.is_some() => schedule.queued_backfills.push(wanted),
            Change::Backfill(wanted) => schedule.backfill = Some(wanted),
            Change::Delete(_) => drop(schedules.remove(name)),
        }
        Ok(ScheduleOutcome::Done)
    }

    async fn schedule(&self, name: &str) -> Result<Option<Schedule>, ScanError> {
        Ok(self.schedules.lock().unwrap().get(name).cloned())
    }

    async fn schedules(&self) -> Result<Vec<Schedule>, ScanError> {
        Ok(self.schedules.lock().unwrap().values().cloned().collect())
    }

    async fn list(&self, filter: InvocationFilter, may_read: MayRead<'_>) -> Result<Vec<InvocationInfo>, ScanError> {
        let _permit = self.gate.acquire().await.unwrap();
        let wanted = filter.status.is_none_or(|status| status == info().status);
        Ok(if wanted && may_read(&info()) { vec![info()] } else { Vec::new() })
    }

    async fn summary(&self, filter: SummaryFilter) -> Result<Summary, RouteError> {
        self.asked.lock().unwrap().push(format!("{filter:?}"));
        Ok(Summary {
            counts: vec![StatusCount { service: "counter".to_owned(), status: InvocationStatus::Completed, count: 7 }],
            latest: vec![info()],
            next: Some(Listed { created_at: Timestamp(5), id: known_id() }),
            complete: true,
        })
    }

    async fn describe(&self, ids: &[InvocationId]) -> HashMap<InvocationId, Option<InvocationInfo>> {
        self.asked.lock().unwrap().push(format!("describe {}", ids.len()));
        let state = |id: &InvocationId| (*id, (*id == known_id()).then(info));
        ids.iter().map(state).collect()
    }

    fn membership(&self) -> Option<Membership> {
        Some(Membership { name: "test".to_owned(), metadata_servers: vec![1, 2] })
    }

    fn has(&self, feature: Feature) -> bool {
        feature.is_in(*self.state_machine.lock().unwrap())
    }

    fn service_keys(&self) -> abide_types::ServiceKeys {
        abide_types::ServiceKeys::Few
    }
}

/// Not valid UTF-8.
/// Long enough to be compressed.
const PAYLOAD: &[u8] = &[0xff; 40];

fn known_id() -> InvocationId {
    InvocationId::new(PartitionKey(1), 2u128.to_be_bytes())
}

fn info() -> InvocationInfo {
    InvocationInfo {
        id: known_id(),
        partition: PartitionId(0),
        scope: None,
        tenant: None,
        target: InvocationTarget {
            service: "counter".to_owned(),
            key: Some("k".to_owned()),
            handler: "add".to_owned(),
            service_kind: ServiceKind::VirtualObject,
            handler_kind: HandlerKind::Exclusive,
        },
        status: InvocationStatus::Completed,
        idempotency_key: None,
        invoked_by: None,
        created_at: Timestamp(0),
        modified_at: Timestamp(1),
        execute_at: None,
        deployment: None,
        journal_length: 3,
        retry_count: 0,
        next_retry_at: None,
        restarted_as: None,
        code_version: None,
        last_failure: Some((500, "oh".to_owned(), Some("RT0007".to_owned()))),
        outcome: Some(Outcome::Failure(Failure::new(409, "killed"))),
    }
}

/// An API, and handles that control its fake cluster.
struct Api {
    router: Router,
    context: Arc<Context>,
    schema: watch::Receiver<Arc<Schema>>,
    services: Arc<Mutex<Value>>,
    write_outcomes: Arc<Mutex<Vec<WriteOutcome>>>,
    operated: Arc<Mutex<Result<OperateOutcome, Unsuitable>>>,
    restarted: Arc<Mutex<Result<RestartOutcome, Unsuitable>>>,
    asked: Arc<Mutex<Vec<String>>>,
    gate: Arc<Semaphore>,
    /// The version that all nodes support.
    state_machine: Arc<Mutex<u32>>,
}

fn api() -> Api {
    with_options(AdminOptions { ingress_endpoint: Some("http://ingress:8080/".to_owned()), ..AdminOptions::default() })
}

fn with_options(options: AdminOptions) -> Api {
    with_all(options, Defaults::default(), Ports::default())
}

fn with_defaults(options: AdminOptions, defaults: Defaults) -> Api {
    with_all(options, defaults, Ports::default())
}

/// The parts of the node that a test replaces.
#[derive(Default)]
struct Ports {
    partitions: Option<FakePartitions>,
    observer: Option<Arc<dyn Observer>>,
    operator: Option<Arc<dyn Operator>>,
    sql: Option<Arc<dyn Sql>>,
    access: Option<AccessControl>,
    secret_headers: SecretHeaders,
}

fn with_ports(ports: Ports) -> Api {
    with_all(AdminOptions::default(), Defaults::default(), ports)
}

fn with_all(options: AdminOptions, defaults: Defaults, ports: Ports) -> Api {
    let (seen, schema) = watch::channel(Arc::new(Schema::new([], defaults.clone())));
    let services = Arc::new(Mutex::new(json!([
        {"name": "greeter", "ty": "SERVICE", "handlers": [{"name": "greet",
            "input": {"required": false, "contentType": "application/json"}}]},
    ])));
    let write_outcomes = Arc::new(Mutex::new(Vec::new()));
    let operated = Arc::new(Mutex::new(Ok(OperateOutcome::Done)));
    let restarted = Arc::new(Mutex::new(Ok(RestartOutcome::Done)));
    let asked = Arc::new(Mutex::new(Vec::new()));
    let gate = Arc::new(Semaphore::new(1));
    let state_machine = Arc::new(Mutex::new(u32::MAX));
    let fake = FakeEngine {
        services: services.clone(),
        documents: Mutex::default(),
        seen,
        defaults,
        write_outcomes: write_outcomes.clone(),
        operated: operated.clone(),
        restarted: restarted.clone(),
        asked: asked.clone(),
        gate: gate.clone(),
        schedules: Mutex::default(),
        partitions: ports.partitions.unwrap_or_else(|| FakePartitions::new(1)).client(),
        state_machine: state_machine.clone(),
    };
    let metrics: MetricsText = Arc::new(|| "up 1\n".to_owned());
    let mut context = Context::new(options, Box::new(fake), schema.clone(), metrics);
    context.observer = ports.observer;
    context.operator = ports.operator;
    context.sql = ports.sql;
    context.secret_headers = ports.secret_headers;
    if let Some(access) = ports.access {
        context.access = Arc::new(access);
    }
    let context = Arc::new(context);
    let admin = Admin { context: Arc::clone(&context) };
    Api {
        router: admin.router(),
        context,
        schema,
        services,
        write_outcomes,
        operated,
        restarted,
        asked,
        gate,
        state_machine,
    }
}

impl Api {
    fn schema(&self) -> Arc<Schema> {
        self.schema.borrow().clone()
    }

    async fn raw(&self, method: &str, path: &str, headers: &[(&str, &str)], body: String) -> (u16, String, String) {
        let mut request = http::Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Body::from(body)).unwrap();
        let answer = self.router.clone().oneshot(request).await.unwrap();
        let (parts, body) = answer.into_parts();
        let location = parts.headers.get("location").map(|value| value.to_str().unwrap().to_owned());
        let body = body.collect().await.unwrap().to_bytes();
        let body = String::from_utf8(body.to_vec()).unwrap();
        (parts.status.as_u16(), location.unwrap_or_default(), body)
    }

    /// Status and body.
    async fn ask(&self, method: &str, path: &str, body: Value) -> (u16, String) {
        let json = [("content-type", "application/json")];
        let (headers, body) = match body {
            Value::Null => (&json[..0], String::new()),
            body => (&json[..], body.to_string()),
        };
        let (status, _, body) = self.raw(method, path, headers, body).await;
        (status, body)
    }

    async fn get(&self, path: &str) -> (u16, String) {
        self.ask("GET", path, Value::Null).await
    }

    /// Registers and returns the id.
    async fn register(&self, body: Value) -> String {
        let (status, body) = self.ask("POST", "/deployments", body).await;
        assert_eq!(status, 201, "{body}");
        let body: Value = serde_json::from_str(&body).unwrap();
        body["id"].as_str().unwrap().to_owned()
    }
}

/// Compares status and body. The id and the creation time vary, so they are replaced.
fn check((status, body): (u16, String), id: &str, expected: Expect) {
    let mut text = format!("{status} {body}\n").replace(id, "ID");
    if let Some(start) = text.find("\"created_at\":\"2") {
        let start = start + "\"created_at\":\"".len();
        let end = start + text[start..].find('"').unwrap();
        text.replace_range(start..end, "TIME");
    }
    expected.assert_eq(&text);
}

fn check_error((status, body): (u16, String), expected_status: u16, message: &str) {
    let body: Value = serde_json::from_str(&body).unwrap_or_else(|_| panic!("{status} {body}"));
    assert_eq!((status, body["message"].as_str().unwrap()), (expected_status, message));
}
