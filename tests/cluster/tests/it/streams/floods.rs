//! What many readers and writers cost, and that they hurt no other party.

use abide_test_cluster::Options;
use abide_test_cluster::observe::metric;
use abide_test_cluster::usage::memory_mib;
use futures::StreamExt as _;
use futures::future::join_all;
use http::Method;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};

use super::{JSON, World};

const PATH: &str = "Chat/ada/answer";
const READERS: usize = 1000;

/// Asks for events, and returns the connection and the status. The reader takes little unless the test reads on.
async fn open(world: &World, node: usize, query: &str) -> (TcpStream, u16) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4096).unwrap();
    let address = world.cluster.ingress(node).replace("http://", "");
    let mut reader = socket.connect(address.parse().unwrap()).await.unwrap();
    let request = format!("GET /api/v1/streams/{PATH}?{query}&live=sse HTTP/1.1\r\nhost: a\r\n\r\n");
    reader.write_all(request.as_bytes()).await.unwrap();
    let mut line = [0; "HTTP/1.1 200".len()];
    reader.read_exact(&mut line).await.unwrap();
    (reader, str::from_utf8(&line[9..]).unwrap().parse().unwrap())
}

async fn read_until(reader: &mut TcpStream, text: &str) {
    let mut received = Vec::new();
    while !String::from_utf8_lossy(&received).contains(text) {
        assert!(reader.read_buf(&mut received).await.unwrap() > 0, "the events have ended");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_costs_one_small_record_with_a_thousand_readers() {
    const TOKENS: u32 = 20;
    let world = World::start(3, Options::small()).await;
    world.create(PATH).await;
    let mut readers = join_all((0..READERS).map(|number| open(&world, number % 3, "offset=-1"))).await;
    let leader = world.leader_of(0, PATH).await;
    let costs = async || {
        let names =
            ["total", "bytes_total"].map(|suffix| format!("restate_bifrost_sequencer_committed_records_{suffix}"));
        (metric(&world.cluster, leader, &names[0]).await, metric(&world.cluster, leader, &names[1]).await)
    };
    let before = costs().await;
    for seq in 0..TOKENS {
        let (seq, token) = (seq.to_string(), format!(" token{seq}."));
        let producer = [
            ("producer-id", "inv_1fRrKOs7UFeY0Fejl81pnw156WX6MXT4um"),
            ("producer-epoch", "1798000000000"),
            ("producer-seq", &seq),
        ];
        let body = json!({"index": 1, "token": token}).to_string();
        world.request(Method::POST, PATH, &[&producer[..], &[JSON]].concat(), body).await.expect_status(200);
        join_all(readers.iter_mut().map(|(reader, _)| read_until(reader, &token))).await;
    }
    let after = costs().await;
    let records = after.0 - before.0;
    let bytes = after.1 - before.1;
    println!("{TOKENS} tokens: {records} records, {bytes} bytes");
    // The node's other partitions can commit something meanwhile.
    assert!(records <= f64::from(TOKENS + 3) && bytes < f64::from(250 * TOKENS));
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_readers_and_a_flood_of_appends_hurt_no_other_party() {
    let options =
        Options { ingress: "max-connections = 1400\nmemory-limit = \"64 MiB\"".to_owned(), ..Options::small() };
    let world = World::start(1, options.without_invariants()).await;
    world.create(PATH).await;
    let mut readers = Vec::new();
    loop {
        match open(&world, 0, "offset=-1").await {
            (reader, 200) => readers.push(reader),
            (_, status) => break assert_eq!(status, 503),
        }
    }
    assert!(readers.len() > READERS);
    // Each reader has far more ahead than its connection takes, in small appends and in large ones.
    for bytes in [[60_000; 5], [4_000_000; 5]].concat() {
        world.append(PATH, json!("x".repeat(bytes))).await.expect_status(204);
    }
    let quiet = async |number: usize| {
        let path = format!("Chat/bob/{number}");
        let headers = [JSON, ("stream-closed", "true")];
        world.request(Method::PUT, &path, &headers, json!("y".repeat(100_000)).to_string()).await.expect_status(201);
        assert_eq!(world.follow(0, &path).await.len(), 1);
        world.cluster.call(0, "Chat/echo", &json!(1)).await.expect_status(200);
    };
    for number in 0..20 {
        quiet(number).await;
    }
    let peak = memory_mib(world.cluster.id(0).unwrap(), "VmHWM");
    assert!(peak < 600, "{peak} MiB");
    drop(readers);

    world.create("Chat/ada/flood").await;
    let flood = join_all((0..800).map(|number| world.append("Chat/ada/flood", number)));
    let (answers, _) = tokio::join!(flood, join_all((20..30).map(quiet)));
    let accepted = answers.iter().filter(|answer| answer.status == 204).count();
    assert!(
        answers
            .iter()
            .all(|answer| answer.status == 204 || answer.status == 429 && answer.headers.contains_key("retry-after"))
    );
    let stored = world.request(Method::HEAD, "Chat/ada/flood", &[], "").await;
    assert_eq!(stored.headers["abide-message-count"], accepted.to_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_has_only_64_appends_on_their_way() {
    let options = Options { failure_timeout: Some(std::time::Duration::from_secs(120)), ..Options::small() };
    let world = World::start(3, options).await;
    world.create(PATH).await;
    let leader = world.leader_of(0, PATH).await;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    followers.iter().for_each(|node| world.cluster.pause(*node));
    let api = world.cluster.api();
    let url = world.url(leader, PATH);
    let appends = (0..100).map(|number| api.request(Method::POST, &url, &[JSON], format!("{number}")));
    let mut appends = futures::stream::FuturesUnordered::from_iter(appends).map(|answer| answer.unwrap().status);
    assert_eq!(appends.by_ref().take(36).collect::<Vec<_>>().await, [429; 36]);
    followers.iter().for_each(|node| world.cluster.resume(*node));
    assert_eq!(appends.collect::<Vec<_>>().await, [204; 64]);
}
