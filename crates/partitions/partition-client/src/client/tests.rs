#![allow(clippy::unwrap_used, reason = "tests")]

use crate::api::HeldMemory;
use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use abide_clock::{now, simulated};
use abide_rpc::{FabricOptions, Identity};
use abide_schema::Retention;
use abide_types::{Epoch, Generation, HandlerKind, InvocationTarget, NodeId, PartitionKey};

use super::*;
use crate::Refusal;
use crate::fake::FakePartitions;
use crate::leaders::Leader;

const NODE: NodeId = NodeId(1);

/// Answers requests with a list of responses. `None` drops the request without a response.
struct Script {
    responses: Mutex<VecDeque<Option<Response>>>,
    requests: Mutex<Vec<&'static str>>,
}

impl LocalPartitions for Script {
    fn ask(&self, _: PartitionId, request: Request, responder: Responder) {
        self.requests.lock().unwrap().push(match request {
            Request::Attach(_) => "attach",
            Request::Output(_) => "output",
            Request::Invoke { mode: Mode::Send | Mode::CallInTwoSteps, .. } => "send",
            other => panic!("{other:?}"),
        });
        if let Some(response) = self.responses.lock().unwrap().pop_front().unwrap() {
            responder.answer(response);
        }
    }
}

struct Cluster {
    client: PartitionClient,
    leaders: watch::Sender<Leaders>,
    script: Arc<Script>,
}

fn cluster(responses: impl IntoIterator<Item = Option<Response>>, leader_timeout: Duration) -> Cluster {
    let identity = Identity { fingerprint: 0, node: NODE, generation: Generation(1) };
    let script =
        Arc::new(Script { responses: Mutex::new(responses.into_iter().collect()), requests: Mutex::default() });
    let fabric = Fabric::new(identity, FabricOptions::default());
    let (leaders, receiver) = watch::channel(Leaders::default());
    let client = PartitionClient::new(fabric, receiver, script.clone(), 1, leader_timeout);
    Cluster { client, leaders, script }
}

impl Cluster {
    fn elect(&self, node: NodeId) {
        let leader = Leader { node, epoch: Epoch(1) };
        self.leaders.send_replace([(PartitionId(0), leader)].into_iter().collect());
    }

    fn requests(&self) -> Vec<&'static str> {
        self.script.requests.lock().unwrap().clone()
    }
}

fn id() -> InvocationId {
    InvocationId::new(PartitionKey(1), [1; 16])
}

const LONG: Duration = Duration::from_secs(20);

#[tokio::test]
async fn a_request_waits_for_a_leader() {
    let cluster = cluster([Some(Response::NotReady)], LONG);
    let output = cluster.client.output(id());
    let (output, ()) = tokio::join!(output, async { cluster.elect(NODE) });
    assert_eq!(output.unwrap(), AttachOutcome::NotReady);
    assert_eq!(cluster.requests(), ["output"]);
}

#[tokio::test]
async fn a_request_is_retried_until_a_leader_answers_it() {
    let responses = [
        Some(Response::NotLeader),
        None,
        Some(Response::Overloaded),
        Some(Response::Stopped("disk".to_owned())),
        Some(Response::NotReady),
    ];
    let cluster = cluster(responses, LONG);
    cluster.elect(NODE);
    let output = cluster.client.output(id()).await;
    assert_eq!(output.unwrap(), AttachOutcome::NotReady);
    assert_eq!(cluster.requests(), ["output"; 5]);
}

#[tokio::test]
async fn a_refusal_is_final_unless_an_earlier_try_may_have_arrived() {
    let responses =
        [Some(Response::Refused(Refusal::Key)), None, Some(Response::Refused(Refusal::Key)), Some(Response::NotReady)];
    let cluster = cluster(responses, LONG);
    cluster.elect(NODE);
    let refused = cluster.client.output(id()).await;
    assert!(matches!(refused, Err(RouteError::Refused(Refusal::Key))));
    let output = cluster.client.output(id()).await;
    assert_eq!(output.unwrap(), AttachOutcome::NotReady);
}

#[tokio::test]
async fn a_client_attaches_again_while_the_invocation_runs() {
    let responses = [Response::Pending, Response::Pending, Response::NotFound];
    let cluster = cluster(responses.map(Some), LONG);
    cluster.elect(NODE);
    let attached = cluster.client.attach(id()).await;
    assert_eq!(attached.unwrap(), AttachOutcome::NotFound);
    assert_eq!(cluster.requests(), ["attach"; 3]);
}

#[tokio::test]
async fn a_request_that_times_out_returns_the_last_error() {
    let responses = [Some(Response::NotLeader), Some(Response::Overloaded)];
    let cluster = cluster(responses, Duration::ZERO);
    let client = &cluster.client;
    let refused = async || client.output(id()).await.unwrap_err();
    assert!(matches!(refused().await, RouteError::NoLeader { .. }));
    cluster.elect(NODE);
    assert!(matches!(refused().await, RouteError::NoLeader { .. }));
    assert!(matches!(refused().await, RouteError::Overloaded { .. }));
    // A leader that cannot be reached.
    cluster.elect(NodeId(2));
    assert!(matches!(refused().await, RouteError::NoLeader { .. }));
}

#[tokio::test]
async fn a_request_fails_when_the_node_shuts_down() {
    let cluster = cluster([], LONG);
    drop(cluster.leaders);
    let refused = cluster.client.output(id()).await;
    assert!(matches!(refused, Err(RouteError::ShuttingDown)));
}

/// A leader that holds all requests, except that it answers queries while it commits.
#[derive(Default)]
struct SlowLeader {
    commits: AtomicBool,
    queries: AtomicUsize,
    held: Mutex<Vec<Responder>>,
}

impl LocalPartitions for SlowLeader {
    fn ask(&self, _: PartitionId, request: Request, responder: Responder) {
        if matches!(request, Request::Output(_)) && self.commits.load(Relaxed) {
            self.queries.fetch_add(1, Relaxed);
            return responder.answer(Response::NotFound);
        }
        self.held.lock().unwrap().push(responder);
    }
}

fn slow_cluster() -> (Cluster, Arc<SlowLeader>) {
    let mut cluster = cluster([], LONG);
    let leader = Arc::<SlowLeader>::default();
    Arc::get_mut(&mut cluster.client.inner).unwrap().local = leader.clone();
    cluster.elect(NODE);
    (cluster, leader)
}

/// Runs `test`, and moves a simulated clock whenever it waits.
async fn in_simulated_time<T>(test: impl Future<Output = T>) -> T {
    let _clock = simulated::Simulated::begin();
    let advancing = async {
        loop {
            tokio::task::yield_now().await;
            assert!(simulated::advance(), "the test waits forever");
        }
    };
    tokio::select! {
        biased;
        result = tokio::task::unconstrained(test) => result,
        never = advancing => never,
    }
}

#[tokio::test]
async fn calls_that_wait_for_their_handler_have_the_whole_timeout_for_each_failover() {
    let (cluster, leader) = slow_cluster();
    leader.commits.store(true, Relaxed);
    let calls = (0..10).map(|number| cluster.client.call(produced(number, "").invocation));
    let failovers = async {
        for _ in 0..3 {
            sleep(Duration::from_secs(29)).await;
            cluster.elect(NodeId(2));
            leader.held.lock().unwrap().clear();
            sleep(LONG - Duration::from_secs(1)).await;
            cluster.elect(NODE);
        }
        sleep(LONG).await;
    };
    in_simulated_time(async {
        tokio::select! {
            ended = futures::future::try_join_all(calls) => panic!("{ended:?}"),
            () = failovers => {}
        }
    })
    .await;
    assert_eq!(leader.held.lock().unwrap().len(), 10);
    assert_eq!(leader.queries.load(Relaxed), 4, "one for each leader");
}

#[tokio::test]
async fn requests_to_a_leader_that_cannot_commit_fail_after_the_timeout() {
    let (cluster, _leader) = slow_cluster();
    in_simulated_time(async {
        let client = &cluster.client;
        let begun = now();
        for error in [
            client.call(produced(1, "").invocation).await.unwrap_err(),
            client.send(produced(2, "").invocation).await.unwrap_err(),
            client.attach(id()).await.unwrap_err(),
        ] {
            assert!(matches!(error, RouteError::NoLeader { .. }), "{error}");
        }
        assert_eq!(now() - begun, 3 * LONG);
    })
    .await;
}

fn produced(position: u64, input: &'static str) -> Produced {
    let target = InvocationTarget {
        service: "Mail".to_owned(),
        key: None,
        handler: "send".to_owned(),
        service_kind: ServiceKind::Service,
        handler_kind: HandlerKind::Plain,
    };
    Produced {
        position,
        invocation: NewInvocation {
            id: target.invocation_id(None, position.into()),
            target,
            concurrency_scope: None,
            headers: Vec::new(),
            input: Bytes::from_static(input.as_bytes()),
            idempotency_key: None,
            execute_at: None,
            retention: Retention::default(),
            trace: None,
            client: None,
        },
        trace: None,
    }
}

#[tokio::test]
async fn a_large_input_is_freed_before_the_invocation_ends() {
    let accepted = |new| {
        let execute_at = None;
        Response::Accepted(crate::api::Accepted { new, execute_at })
    };
    let finished = |expires_at| Finished {
        outcome: Outcome::Value(Bytes::new()),
        expires_at,
        target: produced(1, "").invocation.target,
        memory: HeldMemory::default(),
    };
    let expiry = Some(abide_types::Timestamp(7));
    for (new, expected) in [(true, None), (false, expiry)] {
        let responses = [accepted(new), Response::Finished(finished(expiry))];
        let cluster = cluster(responses.map(Some), LONG);
        cluster.elect(NODE);
        let held = Arc::new(());
        let invocation = produced(1, "large").invocation;
        let called = cluster.client.call_and_free(invocation, Arc::clone(&held));
        assert_eq!(called.await.unwrap(), finished(expected));
        assert_eq!(cluster.requests(), ["send", "attach"]);
        assert_eq!(Arc::strong_count(&held), 1);
    }
}

#[tokio::test]
async fn a_rejected_batch_is_retried_until_it_is_accepted() {
    let fake = FakePartitions::new(1);
    let partitions = fake.client();
    let producer = Producer { id: Bytes::from_static(b"topic"), subscription: None };
    let deliver = async |messages| {
        let batch = Batch { to: PartitionId(0), offsets: Vec::new(), messages, bytes: 0 };
        partitions.deliver(Some(&producer), &batch).await.known
    };

    fake.refuse_batches(1);
    assert_eq!(deliver(vec![produced(1, "one"), produced(2, "two")]).await, 0);

    // The next reader of the topic repeats a record whose offset was not stored.
    assert_eq!(deliver(vec![produced(2, "two"), produced(3, "three")]).await, 1);
    assert_eq!(fake.messages(), ["one", "two", "three"]);
}
