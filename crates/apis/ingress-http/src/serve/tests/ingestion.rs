//! Records over gRPC, sent by a generated client.

use abide_encryption::{HeaderCipher, SecretHeaders};
use abide_ingress_grpc::proto::ingestion_request::Payload;
use abide_ingress_grpc::proto::ingestion_response::Response as Kind;
use abide_ingress_grpc::proto::ingestion_svc_client::IngestionSvcClient;
use abide_ingress_grpc::proto::{
    DeduplicationMode, ErrorKind, IngestionDefaults, IngestionInvocation, IngestionRequest, IngestionResponse,
    IngestionStart,
};
use futures::channel::mpsc;
use tonic::Streaming;

use super::*;

/// One stream of a client.
struct Producer {
    requests: mpsc::UnboundedSender<IngestionRequest>,
    responses: Streaming<IngestionResponse>,
}

impl Producer {
    async fn open(running: &Running) -> Self {
        Self::open_as(running, "").await.unwrap()
    }

    /// Opens a stream with the header `authorization`.
    async fn open_as(running: &Running, authorization: &str) -> Result<Self, tonic::Status> {
        let address = format!("http://{}", running.address);
        let mut client = IngestionSvcClient::connect(address).await.unwrap();
        let (requests, stream) = mpsc::unbounded();
        let mut request = tonic::Request::new(stream);
        let authorization = authorization.parse().unwrap();
        request.metadata_mut().insert("authorization", authorization);
        let responses = client.ingest(request).await?.into_inner();
        Ok(Self { requests, responses })
    }

    async fn start(running: &Running, mode: DeduplicationMode) -> Self {
        let producer = Self::open(running).await;
        producer.send(start("shop", mode));
        producer
    }

    fn send(&self, payload: Payload) {
        let payload = Some(payload);
        let _ = self.requests.unbounded_send(IngestionRequest { payload });
    }

    /// Ends the stream. Returns the last accepted offset, and the error if there is one.
    async fn end(mut self) -> String {
        self.requests.close_channel();
        let mut committed = None;
        let mut error = String::new();
        while let Some(response) = self.responses.message().await.unwrap() {
            committed = response.last_committed.or(committed);
            if let Some(Kind::Error(found)) = response.response {
                let kind = ErrorKind::try_from(found.kind).unwrap();
                error = format!(", {kind:?}: {}", found.message);
            }
        }
        format!("{committed:?}{error}")
    }
}

fn start(producer: &str, mode: DeduplicationMode) -> Payload {
    Payload::Start(IngestionStart {
        producer_id: producer.to_owned(),
        integration: "test/1".to_owned(),
        deduplication_mode: mode.into(),
        defaults: Some(IngestionDefaults {
            service: Some("greeter".to_owned()),
            handler: Some("greet".to_owned()),
            ..IngestionDefaults::default()
        }),
    })
}

fn record(offset: u64) -> IngestionInvocation {
    IngestionInvocation { offset, payload: offset.to_string().into(), ..IngestionInvocation::default() }
}

#[tokio::test]
async fn a_producer_can_repeat_records_after_a_failure() {
    let fake = FakePartitions::new(1);
    let running = start_ingress(&fake).await;
    let sent = async |mode, offsets: [u64; 2]| {
        let producer = Producer::start(&running, mode).await;
        for offset in offsets {
            producer.send(Payload::Invocation(record(offset)));
        }
        producer.end().await
    };
    let deduplicated = DeduplicationMode::OffsetBased;
    assert_eq!(sent(deduplicated, [0, 5]).await, "Some(5)");
    assert_eq!(sent(deduplicated, [5, 6]).await, "Some(6)");
    assert_eq!(fake.messages(), ["0", "5", "6"]);
    assert_eq!(sent(DeduplicationMode::Disabled, [5, 6]).await, "Some(6)");
    assert_eq!(fake.messages(), ["0", "5", "6", "5", "6"]);
}

#[tokio::test]
async fn an_invalid_record_ends_the_stream_after_the_earlier_ones_are_accepted() {
    let fake = FakePartitions::new(4);
    let running = start_ingress(&fake).await;
    let some = |text: &str| Some(text.to_owned());
    let table = [
        (
            IngestionInvocation { service: some("nope"), ..record(2) },
            expect![
                "Some(1), NotFound: invalid invocation at offset 2: service 'nope' not found, make sure to register the service before calling it."
            ],
        ),
        (
            IngestionInvocation { service: some("priv"), handler: some("hi"), ..record(2) },
            expect!["Some(1), BadRequest: invalid invocation at offset 2: the service is not public"],
        ),
        (
            IngestionInvocation { service: some("counter"), handler: some("add"), ..record(2) },
            expect!["Some(1), BadRequest: invalid invocation at offset 2: `key` is missing"],
        ),
        (
            IngestionInvocation { key: some("k"), ..record(2) },
            expect!["Some(1), BadRequest: invalid invocation at offset 2: a service has no `key`"],
        ),
        (
            IngestionInvocation { limit_key: some("a"), ..record(2) },
            expect!["Some(1), BadRequest: invalid invocation at offset 2: a `limit_key` requires a `scope`"],
        ),
        (record(1), expect!["Some(1), GoAway: protocol violation: offsets must increase"]),
    ];
    for (invalid, expected) in table {
        let producer = Producer::start(&running, DeduplicationMode::OffsetBased).await;
        producer.send(Payload::Invocation(record(1)));
        producer.send(Payload::Invocation(invalid));
        producer.send(Payload::Invocation(record(3)));
        expected.assert_eq(&producer.end().await);
    }
    assert_eq!(fake.messages(), ["1"]);
}

#[tokio::test]
async fn records_need_a_grant_for_their_handler() {
    let mut tokens = Tokens::default();
    let mut create = |grant: &str| {
        let grant: Grant = grant.parse().unwrap();
        let secret = tokens.create(&grant.to_string(), [grant], 0, None).unwrap();
        format!("Bearer {secret}")
    };
    let shop = create("caller on greeter/greet");
    let other = create("viewer");
    let access = AccessControl::new(Mode::Required);
    access.set_tokens(&tokens);
    let access = Arc::new(access);
    let fake = FakePartitions::new(1);
    let options = IngressOptions { access: Arc::clone(&access), ..IngressOptions::default() };
    let running = super::start(&fake, options).await;
    for authorization in ["", other.as_str()] {
        let rejected = Producer::open_as(&running, authorization).await.err();
        assert_eq!(rejected.unwrap().code(), tonic::Code::Unauthenticated);
    }
    let sent = async |invalid: IngestionInvocation, after_first: &dyn Fn()| {
        let mut producer = Producer::open_as(&running, &shop).await.unwrap();
        producer.send(start("shop", DeduplicationMode::OffsetBased));
        producer.send(Payload::Invocation(record(1)));
        producer.responses.message().await.unwrap().unwrap();
        after_first();
        producer.send(Payload::Invocation(invalid));
        producer.end().await
    };
    let counter = IngestionInvocation {
        service: Some("counter".to_owned()),
        handler: Some("add".to_owned()),
        key: Some("k".to_owned()),
        ..record(2)
    };
    expect![
        "Some(1), BadRequest: invalid invocation at offset 2: the token 'caller on greeter/greet' needs the grant 'caller on counter/add'"
    ]
    .assert_eq(&sent(counter, &|| ()).await);
    // A revoked token stops working on open streams, too.
    let revoke = || access.set_tokens(&Tokens::default());
    expect!["Some(1), BadRequest: invalid invocation at offset 2: the token is not valid"]
        .assert_eq(&sent(record(2), &revoke).await);
    assert_eq!(fake.messages(), ["1"]);
}

#[tokio::test]
async fn headers_with_secrets_are_encrypted() {
    let cipher = HeaderCipher::default();
    assert!(cipher.set_key(&[7; 32]));
    let fake = FakePartitions::new(1);
    let options = IngressOptions {
        secret_headers: SecretHeaders::new(&["cookie".to_owned()], Arc::new(cipher)),
        ..IngressOptions::default()
    };
    let running = super::start(&fake, options).await;
    let producer = Producer::start(&running, DeduplicationMode::Disabled).await;
    let headers = ["Cookie", "accept"].map(|name| (name.to_owned(), "x".to_owned()));
    producer.send(Payload::Invocation(IngestionInvocation { additional_headers: headers.into(), ..record(1) }));
    assert_eq!(producer.end().await, "Some(1)");
    let stored = fake.headers().remove(0);
    let stored: Vec<_> = stored.iter().map(|(name, value)| (name.as_str(), value == "x")).collect();
    assert_eq!(stored, [("accept", true), ("cookie", false)]);
}

#[tokio::test]
async fn a_stream_begins_with_its_start() {
    let running = start_ingress(&FakePartitions::new(1)).await;
    let first = async |payload| {
        let producer = Producer::open(&running).await;
        producer.send(payload);
        producer.end().await
    };
    expect!["None, GoAway: protocol violation: the first message must be `start`"]
        .assert_eq(&first(Payload::Invocation(record(0))).await);
    expect!["None, GoAway: protocol violation: deduplication requires a `producer_id`"]
        .assert_eq(&first(start("", DeduplicationMode::OffsetBased)).await);
    let producer = Producer::start(&running, DeduplicationMode::Disabled).await;
    producer.send(start("shop", DeduplicationMode::Disabled));
    expect!["None, GoAway: protocol violation: `start` was sent twice"].assert_eq(&producer.end().await);
}

#[tokio::test]
async fn a_client_can_send_as_much_as_its_window_allows() {
    let fake = FakePartitions::new(1);
    let running = start_ingress(&fake).await;
    let large =
        |offset| Payload::Invocation(IngestionInvocation { payload: vec![b'a'; 1 << 20].into(), ..record(offset) });
    let mut producer = Producer::start(&running, DeduplicationMode::OffsetBased).await;
    for offset in 0..3 {
        producer.send(large(offset));
        // The window may be exceeded by one record, and the response opens it again.
        let response = producer.responses.message().await.unwrap().unwrap();
        assert_eq!(response.last_committed, Some(offset));
        let Some(Kind::WindowUpdate(update)) = response.response else {
            panic!("{response:?}");
        };
        assert!(update.increment_bytes > 1 << 20);
    }
    assert_eq!(producer.end().await, "None");
    assert_eq!(fake.messages().len(), 3);
}

#[tokio::test]
async fn large_defaults_let_few_records_wait_and_do_not_change_the_window() {
    let fake = FakePartitions::new(1);
    let running = start_ingress(&fake).await;
    let mut producer = Producer::start(&running, DeduplicationMode::OffsetBased).await;
    producer.send(Payload::Defaults(IngestionDefaults {
        service: Some("greeter".to_owned()),
        handler: Some("greet".to_owned()),
        headers: [("large".to_owned(), "x".repeat(400_000))].into(),
        ..IngestionDefaults::default()
    }));
    (1..=30).for_each(|offset| producer.send(Payload::Invocation(record(offset))));
    let mut committed = 0;
    while committed < 30 {
        let response = producer.responses.message().await.unwrap().unwrap();
        assert!(response.last_committed.unwrap() - committed <= 3, "a batch has about a megabyte");
        assert!(matches!(response.response, Some(Kind::WindowUpdate(update)) if update.increment_bytes < 400_000));
        committed = response.last_committed.unwrap();
    }
}

#[tokio::test]
async fn a_node_that_stops_sends_its_clients_to_another_one() {
    let fake = FakePartitions::new(1);
    let running = start_ingress(&fake).await;
    let mut producer = Producer::start(&running, DeduplicationMode::OffsetBased).await;
    producer.send(Payload::Invocation(record(7)));
    let accepted = producer.responses.message().await.unwrap().unwrap();
    assert_eq!(accepted.last_committed, Some(7));
    running.shutdown.cancel();
    let last = producer.responses.message().await.unwrap().unwrap();
    assert_eq!(last.last_committed, Some(7));
    let Some(Kind::Error(error)) = last.response else {
        panic!("{last:?}");
    };
    assert_eq!(error.kind(), ErrorKind::ShuttingDown);
    running.served.await.unwrap();
}

async fn start_ingress(fake: &FakePartitions) -> Running {
    super::start(fake, IngressOptions::default()).await
}
