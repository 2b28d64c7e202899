//! A producer of the ingestion API while nodes are killed: each of its records becomes one invocation.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use abide_ingress_grpc::proto::ingestion_request::Payload;
use abide_ingress_grpc::proto::ingestion_response::Response as Kind;
use abide_ingress_grpc::proto::ingestion_svc_client::IngestionSvcClient;
use abide_ingress_grpc::proto::{
    DeduplicationMode, IngestionDefaults, IngestionInvocation, IngestionRequest, IngestionStart,
};
use abide_test_cluster::{Cluster, Options};
use abide_test_cluster::{drill, observe};
use futures::SinkExt as _;
use futures::channel::mpsc;
use prost::Message as _;
use tokio::sync::watch;
use tokio::time::sleep;

const RECORDS: u64 = 4000;
/// The records up to the next kill.
const STAGE: u64 = 1000;
const COUNTERS: u64 = 200;
/// Bytes that a client can send before the server allows more.
const FIRST_WINDOW: i64 = 32 << 10;
const WITHIN: Duration = Duration::from_secs(60);

/// Sends the records that are not accepted yet over one stream, up to `last`. Returns when all [`RECORDS`] are accepted
/// or the stream fails.
async fn produce(
    address: String,
    accepted: &AtomicU64,
    last: &mut watch::Receiver<u64>,
) -> Result<(), Box<dyn std::error::Error>> {
    let mut client = IngestionSvcClient::connect(address).await?;
    let (mut requests, stream) = mpsc::channel(16);
    let request = |payload| IngestionRequest { payload: Some(payload) };
    let start = IngestionStart {
        producer_id: "orders".to_owned(),
        integration: "test/1".to_owned(),
        deduplication_mode: DeduplicationMode::OffsetBased.into(),
        defaults: Some(IngestionDefaults {
            service: Some("DrillCounter".to_owned()),
            handler: Some("add".to_owned()),
            ..IngestionDefaults::default()
        }),
    };
    requests.send(request(Payload::Start(start))).await?;
    let mut responses = client.ingest(stream).await?.into_inner();
    let mut next = accepted.load(Ordering::Relaxed) + 1;
    let mut window = FIRST_WINDOW;
    while accepted.load(Ordering::Relaxed) < RECORDS {
        if next <= *last.borrow_and_update() && window > 0 {
            let record = IngestionInvocation {
                offset: next,
                key: Some(format!("k{}", next % COUNTERS)),
                ..IngestionInvocation::default()
            };
            window -= i64::try_from(record.encoded_len())?;
            requests.send(request(Payload::Invocation(record))).await?;
            next += 1;
            continue;
        }
        let response = tokio::select! {
            response = responses.message() => response?.ok_or("the stream ended")?,
            changed = last.changed() => {
                changed?;
                continue;
            }
        };
        if let Some(committed) = response.last_committed {
            accepted.fetch_max(committed, Ordering::Relaxed);
        }
        match response.response {
            Some(Kind::WindowUpdate(update)) => window += i64::from(update.increment_bytes),
            Some(Kind::Error(error)) => return Err(error.message.into()),
            None => {}
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_record_becomes_one_invocation_while_nodes_are_killed() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    drill::register(&cluster).await;
    let ingresses = cluster.ingresses();
    let accepted = Arc::new(AtomicU64::new(0));
    let (stage, mut last) = watch::channel(STAGE);
    let progress = accepted.clone();
    let producer = tokio::spawn(async move {
        let mut failures = Vec::new();
        for address in ingresses.iter().cycle() {
            match produce(address.clone(), &progress, &mut last).await {
                Ok(()) => break,
                Err(error) => failures.push(error.to_string()),
            }
            sleep(Duration::from_millis(20)).await;
        }
        failures
    });
    for node in 0..3 {
        let deadline = Instant::now() + WITHIN;
        while accepted.load(Ordering::Relaxed) <= STAGE * node as u64 {
            assert!(Instant::now() < deadline, "{accepted:?} records");
            sleep(Duration::from_millis(2)).await;
        }
        // The stream is at this node or was there before.
        cluster.kill(node);
        cluster.start_node(node);
        stage.send_modify(|last| *last += STAGE);
    }
    let failures = tokio::time::timeout(WITHIN, producer).await.unwrap();
    assert!(!failures.unwrap().is_empty(), "no stream was interrupted");

    let open = "select count(*) as found from sys_invocation where status <> 'completed'";
    observe::wait_for(&cluster, 0, open, 0).await;
    for counter in 0..COUNTERS {
        let count = drill::count(&cluster, 0, &format!("k{counter}")).await;
        assert_eq!(count, RECORDS / COUNTERS, "k{counter}");
    }
    cluster.assert_running();
}
