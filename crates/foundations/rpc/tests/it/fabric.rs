//! Tests with several nodes that connect, fail and reconnect on ephemeral ports.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use abide_rpc::{
    CallError, Fabric, FabricOptions, Handler, Identity, Peer, PeerState, Reply, SendError, Service, Sniffed, sniff,
};
use abide_types::{Generation, NodeId};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

const TEST_TIMEOUT: Duration = Duration::from_secs(10);
const CLUSTER: u64 = 0xfeed;

/// Fails instead of hanging.
async fn soon<T>(what: impl Future<Output = T>) -> T {
    timeout(TEST_TIMEOUT, what).await.expect("the test timed out")
}

/// Echoes `echo…`, never replies to `hold…`, rejects `no…`, drops `drop…`, and records messages.
struct Recorder {
    messages: mpsc::UnboundedSender<(NodeId, Bytes)>,
    held: Mutex<Vec<Reply>>,
}

impl Handler for Recorder {
    fn on_message(&self, from: NodeId, payload: Bytes) {
        let _ = self.messages.send((from, payload));
    }

    fn on_call(&self, _from: NodeId, payload: Bytes, reply: Reply) {
        if payload.starts_with(b"hold") {
            let _ = self.messages.send((NodeId(0), payload));
            self.held.lock().push(reply);
        } else if payload.starts_with(b"no") {
            reply.refuse("not today");
        } else if !payload.starts_with(b"drop") {
            reply.send(payload);
        }
    }
}

/// A simulated process.
struct Node {
    fabric: Arc<Fabric>,
    address: String,
    messages: mpsc::UnboundedReceiver<(NodeId, Bytes)>,
    listening: JoinHandle<()>,
}

fn options() -> FabricOptions {
    FabricOptions {
        heartbeat_interval: Duration::from_millis(20),
        // Longer than any test, so that a failure has to be detected without it.
        silence_timeout: Duration::from_secs(3600),
        ..FabricOptions::default()
    }
}

fn identity(node: u32, generation: u32) -> Identity {
    Identity { fingerprint: CLUSTER, node: NodeId(node), generation: Generation(generation) }
}

impl Node {
    async fn start(node: u32, generation: u32) -> Self {
        Self::start_with(identity(node, generation), options(), "127.0.0.1:0").await
    }

    async fn start_with(identity: Identity, options: FabricOptions, bind: &str) -> Self {
        let listener = TcpListener::bind(bind).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let fabric = Fabric::new(identity, options);
        let (sender, messages) = mpsc::unbounded_channel();
        fabric.register(Service::Log, Arc::new(Recorder { messages: sender, held: Mutex::default() }));
        let accepting = Arc::clone(&fabric);
        let listening = tokio::spawn(async move {
            // Dropped with the listener, because the connections of a process end with it.
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let fabric = Arc::clone(&accepting);
                connections.spawn(async move {
                    if let Ok(Sniffed::Fabric(stream)) = sniff(stream, TEST_TIMEOUT).await {
                        fabric.accept(stream).await;
                    }
                });
            }
        });
        Self { fabric, address, messages, listening }
    }

    /// Closes the port and all connections, as a killed process does.
    async fn kill(self) -> String {
        self.listening.abort();
        let _ = self.listening.await;
        self.fabric.close();
        self.address
    }

    fn meet(&self, others: &[(u32, u32, &str)]) {
        let peers = others.iter().map(|&(node, generation, address)| {
            let peer = Peer { address: address.to_owned(), generation: Generation(generation) };
            (NodeId(node), peer)
        });
        self.fabric.set_peers(peers.collect::<BTreeMap<_, _>>());
    }

    async fn until(&self, node: u32, wanted: impl Fn(&PeerState) -> bool) -> PeerState {
        let mut peers = self.fabric.peers();
        let states = soon(peers.wait_for(|states| states.get(&NodeId(node)).is_some_and(&wanted))).await.unwrap();
        states[&NodeId(node)].clone()
    }

    async fn connected(&self, node: u32) -> PeerState {
        self.until(node, |state| state.connected).await
    }

    async fn next(&mut self) -> (NodeId, Bytes) {
        soon(self.messages.recv()).await.unwrap()
    }

    fn send(&self, to: u32, payload: impl Into<Bytes>) -> Result<(), SendError> {
        self.fabric.send(NodeId(to), Service::Log, payload.into())
    }

    async fn call(&self, to: u32, payload: &'static str) -> Result<Bytes, CallError> {
        let payload = Bytes::from_static(payload.as_bytes());
        self.fabric.call(NodeId(to), Service::Log, payload, TEST_TIMEOUT).await
    }
}

/// The first bytes of a connection.
fn hello(node: u32, generation: u32) -> Vec<u8> {
    let mut bytes = b"ABIDEFB1".to_vec();
    bytes.extend([0, 0, 0, 18, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
    bytes.extend(CLUSTER.to_be_bytes());
    bytes.extend(node.to_be_bytes());
    bytes.extend(generation.to_be_bytes());
    bytes
}

async fn pair() -> (Node, Node) {
    let one = Node::start(1, 1).await;
    let two = Node::start(2, 1).await;
    one.meet(&[(2, 1, &two.address)]);
    two.meet(&[(1, 1, &one.address)]);
    one.connected(2).await;
    two.connected(1).await;
    (one, two)
}

#[tokio::test]
async fn messages_of_any_size_arrive_in_order() {
    let (one, mut two) = pair().await;
    for number in 0..3_000_usize {
        let mut payload = number.to_be_bytes().to_vec();
        // Some payloads are copied into the buffer, some are queued by reference, and some exceed
        // one read.
        payload.resize(8 + (number * 7919) % if number % 100 == 0 { 300_000 } else { 3_000 }, 7);
        one.send(2, payload).unwrap();
    }
    for number in 0..3_000_usize {
        let (from, payload) = two.next().await;
        assert_eq!(from, NodeId(1));
        assert_eq!(payload[..8], number.to_be_bytes());
        assert!(payload[8..].iter().all(|&byte| byte == 7));
    }
}

#[tokio::test]
async fn three_nodes_reach_each_other_and_themselves() {
    let mut nodes = [Node::start(1, 1).await, Node::start(2, 1).await, Node::start(3, 1).await];
    let addresses: Vec<_> = nodes.iter().map(|node| node.address.clone()).collect();
    let everybody: Vec<_> = (1..).zip(&addresses).map(|(id, a)| (id, 1, &a[..])).collect();
    for node in &nodes {
        node.meet(&everybody);
    }
    for from in 1..=3 {
        for to in 1..=3 {
            let node = &nodes[from as usize - 1];
            if from != to {
                node.connected(to).await;
            }
            node.send(to, format!("{from} to {to}")).unwrap();
            assert_eq!(node.call(to, "echo").await.unwrap(), "echo");
        }
        assert_eq!(nodes[from as usize - 1].fabric.peers().borrow().len(), 2);
    }
    for to in 1..=3_u32 {
        let node = &mut nodes[to as usize - 1];
        let mut texts = Vec::new();
        for _ in 0..3 {
            let (from, payload) = node.next().await;
            assert_eq!(payload, format!("{} to {to}", from.0));
            texts.push(from);
        }
        texts.sort();
        assert_eq!(texts, [NodeId(1), NodeId(2), NodeId(3)]);
    }
}

#[tokio::test]
async fn concurrent_calls_receive_their_own_responses() {
    let (one, _two) = pair().await;
    let mut calls = JoinSet::new();
    for number in 0..1_000 {
        let fabric = Arc::clone(&one.fabric);
        calls.spawn(async move {
            let payload = Bytes::from(format!("echo {number}"));
            let answer = fabric.call(NodeId(2), Service::Log, payload.clone(), TEST_TIMEOUT).await;
            assert_eq!(answer.unwrap(), payload);
        });
    }
    for done in calls.join_all().await {
        let () = done;
    }
}

#[tokio::test]
async fn failed_calls_tell_whether_they_were_executed() {
    let (one, two) = pair().await;
    for (me, name) in [(&one, "over the wire"), (&two, "to itself")] {
        assert_eq!(me.call(2, "no").await, Err(CallError::Refused("not today".into())), "{name}");
        assert_eq!(me.call(2, "drop").await, Err(CallError::Dropped), "{name}");
        let hold = Bytes::from_static(b"hold");
        let short = Duration::from_millis(20);
        let late = me.fabric.call(NodeId(2), Service::Log, hold, short).await;
        assert_eq!(late, Err(CallError::TimedOut), "{name}");
        let rejected = me.fabric.call(NodeId(2), Service::Cluster, Bytes::new(), TEST_TIMEOUT).await;
        assert!(matches!(rejected, Err(CallError::Refused(_))), "{name}");
    }
    assert_eq!(one.call(9, "echo").await, Err(CallError::Unreachable));
    assert_eq!(one.send(9, "unknown node"), Err(SendError::Unreachable));
    assert_eq!(one.call(2, "echo").await.unwrap(), "echo", "still connected");
}

#[tokio::test]
async fn calls_to_a_killed_peer_fail_immediately() {
    let (one, mut two) = pair().await;
    let fabric = Arc::clone(&one.fabric);
    let call =
        tokio::spawn(
            async move { fabric.call(NodeId(2), Service::Log, Bytes::from_static(b"hold"), TEST_TIMEOUT).await },
        );
    two.next().await;
    two.kill().await;
    assert_eq!(soon(call).await.unwrap(), Err(CallError::Broken));
    let state = one.until(2, |state| state.refused).await;
    assert!(!state.connected);
    assert!(state.last_heard.is_some());
    assert_eq!(one.send(2, "late"), Err(SendError::Unreachable));
}

#[tokio::test]
async fn a_restarted_peer_reconnects_with_its_new_generation() {
    let (one, two) = pair().await;
    let address = two.kill().await;
    one.until(2, |state| state.refused).await;
    let mut two = Node::start_with(identity(2, 2), options(), &address).await;
    let state = one.connected(2).await;
    assert_eq!(state.generation, Generation(2), "before the metadata changes");
    one.send(2, "welcome").unwrap();
    assert_eq!(two.next().await.1, "welcome");

    // A metadata update with the connected generation changes nothing.
    let before = one.fabric.peers().borrow().clone();
    one.meet(&[(2, 2, &two.address)]);
    assert_eq!(*one.fabric.peers().borrow(), before);
    one.send(2, "again").unwrap();
    assert_eq!(two.next().await.1, "again");
}

#[tokio::test]
async fn a_higher_generation_closes_the_previous_connection() {
    let (mut one, two) = pair().await;
    two.send(1, "believed").unwrap();
    assert_eq!(one.next().await.1, "believed");
    one.meet(&[(2, 2, &two.address)]);
    let state = one.until(2, |state| state.problem.is_some()).await;
    assert!(!state.connected);
    assert_eq!(state.problem.as_deref(), Some("expected generation 2 or later, found 1"));
    // The old node's own connection is closed as well, and it cannot reconnect.
    let state = two.until(1, |state| state.problem.as_deref().is_some_and(|p| p.contains("superseded"))).await;
    assert_eq!(state.problem.as_deref(), Some("rejected: generation 1 of N2 is superseded by 2"));
    assert_eq!(two.send(1, "not believed"), Err(SendError::Unreachable));
    assert!(one.messages.try_recv().is_err());
}

#[tokio::test]
async fn other_clusters_and_unexpected_nodes_are_rejected() {
    let stranger = Identity { fingerprint: 0xbad, ..identity(2, 1) };
    let two = Node::start_with(stranger, options(), "127.0.0.1:0").await;
    let one = Node::start(1, 1).await;
    one.meet(&[(2, 1, &two.address)]);
    let state = one.until(2, |state| state.problem.is_some()).await;
    assert_eq!(
        state.problem.as_deref(),
        Some("rejected: the node belongs to another cluster: its fingerprint is 000000000000feed")
    );
    assert!(!state.refused, "the port accepts connections");

    let three = Node::start(3, 1).await;
    one.meet(&[(2, 1, &three.address)]);
    let state = one.until(2, |state| state.problem.is_some()).await;
    assert!(state.problem.unwrap().ends_with("leads to N3, not N2"));
}

#[tokio::test]
async fn a_removed_peer_is_disconnected() {
    let (one, two) = pair().await;
    one.meet(&[]);
    assert!(one.fabric.peers().borrow().is_empty());
    assert_eq!(one.send(2, "gone"), Err(SendError::Unreachable));
    let state = two.until(1, |state| !state.connected).await;
    assert_eq!(state.generation, Generation(1));
}

#[tokio::test]
async fn a_node_connects_after_thousands_have_joined_and_left() {
    let (one, two) = pair().await;
    for departed in 3..5000 {
        one.meet(&[(departed, 1, &two.address)]);
        one.meet(&[]);
        tokio::task::yield_now().await;
    }
    let newest = Node::start(5000, 1).await;
    newest.meet(&[(1, 1, &one.address)]);
    newest.connected(1).await;
    one.meet(&[(5000, 1, &newest.address)]);
    one.connected(5000).await;
    assert_eq!(one.call(5000, "echo").await.unwrap(), "echo");
}

#[tokio::test]
async fn only_a_removed_node_is_forgotten() {
    let (one, two) = pair().await;
    let address = two.kill().await;
    one.until(2, |state| !state.connected).await;
    one.meet(&[(2, 2, &address)]);
    assert!(one.fabric.last_heard(NodeId(2)).is_some());
    soon(async {
        while one.fabric.last_heard(NodeId(2)).is_some() {
            one.meet(&[]);
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn the_queue_of_a_peer_that_does_not_read_is_bounded() {
    let narrow = FabricOptions { queue_bytes_max: 1024 * 1024, ..options() };
    let one = Node::start_with(identity(1, 1), narrow, "127.0.0.1:0").await;
    // Completes the handshake as node 2, then reads nothing.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    one.meet(&[(2, 1, &listener.local_addr().unwrap().to_string())]);
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut hello = [0; 8 + 14 + 18];
    stream.read_exact(&mut hello).await.unwrap();
    let mut answer = hello[8..].to_vec();
    answer[14 + 13] = 2;
    stream.write_all(&answer).await.unwrap();
    one.connected(2).await;

    let payload = Bytes::from(vec![0; 64 * 1024]);
    let mut sent = 0;
    let full = loop {
        match one.send(2, payload.clone()) {
            Ok(()) => sent += 1,
            Err(error) => break error,
        }
        tokio::task::yield_now().await;
        assert!(sent < 10_000, "the queue never filled up");
    };
    assert_eq!(full, SendError::Full);
    let call = one.fabric.call(NodeId(2), Service::Log, payload.clone(), TEST_TIMEOUT);
    assert_eq!(call.await, Err(CallError::Full));

    // Messages are accepted again as soon as the peer reads.
    let reading = tokio::spawn(async move {
        let mut sink = tokio::io::sink();
        tokio::io::copy(&mut stream, &mut sink).await
    });
    soon(async {
        while one.send(2, payload.clone()).is_err() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    reading.abort();
}

#[tokio::test]
async fn both_nodes_enforce_the_payload_limit() {
    let small = FabricOptions { payload_bytes_max: 1_000, ..options() };
    let one = Node::start(1, 1).await;
    let mut two = Node::start_with(identity(2, 1), small, "127.0.0.1:0").await;
    one.meet(&[(2, 1, &two.address)]);
    two.meet(&[(1, 1, &one.address)]);
    two.connected(1).await;
    one.connected(2).await;
    assert_eq!(two.send(1, vec![0; 1_001]), Err(SendError::TooLarge { bytes: 1_001, bytes_max: 1_000 }));
    one.send(2, vec![0; 1_000]).unwrap();
    assert_eq!(two.next().await.1.len(), 1_000);
    // The receiver does not trust the sender and closes the connection.
    one.send(2, vec![0; 1_001]).unwrap();
    one.until(2, |state| state.problem.is_some()).await;
    assert!(two.messages.try_recv().is_err());
}

#[tokio::test]
async fn a_silent_connection_is_closed_but_an_idle_one_is_kept() {
    let quick = FabricOptions { silence_timeout: Duration::from_millis(100), ..options() };
    let one = Node::start_with(identity(1, 1), quick.clone(), "127.0.0.1:0").await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    one.meet(&[(2, 1, &listener.local_addr().unwrap().to_string())]);
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut hello = [0; 8 + 14 + 18];
    stream.read_exact(&mut hello).await.unwrap();
    let mut answer = hello[8..].to_vec();
    answer[14 + 13] = 2;
    stream.write_all(&answer).await.unwrap();
    one.connected(2).await;
    let state = one.until(2, |state| !state.connected).await;
    assert_eq!(state.problem.as_deref(), Some("closed by this node"));

    let three = Node::start_with(identity(3, 1), quick.clone(), "127.0.0.1:0").await;
    let four = Node::start_with(identity(4, 1), quick, "127.0.0.1:0").await;
    three.meet(&[(4, 1, &four.address)]);
    three.connected(4).await;
    // Pings keep this connection alive for five times the timeout.
    let mut peers = three.fabric.peers();
    peers.mark_unchanged();
    let change = timeout(Duration::from_millis(500), peers.changed()).await;
    assert!(change.is_err(), "{:?}", peers.borrow());
    let heard = three.fabric.last_heard(NodeId(4));
    soon(async {
        while three.fabric.last_heard(NodeId(4)) == heard {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    assert!(four.fabric.last_heard(NodeId(3)).is_some(), "pings count as data");
}

#[tokio::test]
async fn invalid_data_affects_only_its_own_connection() {
    let (one, two) = pair().await;
    let cases: [(&str, Vec<u8>); 7] = [
        ("nothing behind the preface", b"ABIDEFB1".to_vec()),
        ("a hostile length", [&b"ABIDEFB1"[..], &[0xff; 14]].concat()),
        ("a hostile length in a hello", [&b"ABIDEFB1"[..], &[0xff, 0xff, 0xff, 0xff, 7, 0], &[0; 8]].concat()),
        ("a short hello", [&b"ABIDEFB1"[..], &[0, 0, 0, 2, 7, 0], &[0; 10]].concat()),
        ("our own id", hello(1, 1)),
        ("an unknown frame behind a good hello", [hello(7, 1), vec![0; 14]].concat()),
        (
            "a frame that is too large behind a good hello",
            [hello(7, 1), vec![0xff, 0xff, 0xff, 0xff, 1, 1], vec![0; 8]].concat(),
        ),
    ];
    for (name, bytes) in cases {
        let mut stream = TcpStream::connect(&one.address).await.unwrap();
        stream.write_all(&bytes).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut rest = Vec::new();
        // A connection reset is fine, too: the other node may not have read all data.
        let _ = soon(stream.read_to_end(&mut rest)).await;
        assert_eq!(two.call(1, "echo").await.unwrap(), "echo", "after {name}");
    }
}

#[tokio::test]
async fn a_response_without_room_fails_only_its_call() {
    let narrow = FabricOptions { queue_bytes_max: 1000, ..options() };
    let one = Node::start_with(identity(1, 1), narrow, "127.0.0.1:0").await;
    let two = Node::start(2, 1).await;
    two.meet(&[(1, 1, &one.address)]);
    two.connected(1).await;
    let connection = two.fabric.connection(NodeId(1));
    let call = async |bytes: usize| {
        let response = two.fabric.call(NodeId(1), Service::Log, vec![b'e'; bytes].into(), TEST_TIMEOUT).await;
        response.map(|payload| payload.len())
    };
    // The calls leave in one write, so all responses are queued before the first one is sent.
    let responses = tokio::join!(call(400), call(400), call(400), call(10));
    assert_eq!(responses, (Ok(400), Ok(400), Err(CallError::NoRoomForResponse), Ok(10)));
    assert_eq!(call(400).await, Ok(400));
    assert_eq!(two.fabric.connection(NodeId(1)), connection);
}

#[tokio::test]
async fn a_queue_that_is_full_to_its_last_byte_keeps_the_connection() {
    let narrow = FabricOptions { queue_bytes_max: 1000, ..options() };
    let one = Node::start_with(identity(1, 1), narrow, "127.0.0.1:0").await;
    let two = Node::start(2, 1).await;
    two.meet(&[(1, 1, &one.address)]);
    two.connected(1).await;
    let connection = two.fabric.connection(NodeId(1));
    let call = async |bytes: usize| {
        let response = two.fabric.call(NodeId(1), Service::Log, vec![b'e'; bytes].into(), TEST_TIMEOUT).await;
        response.map(|payload| payload.len())
    };
    // With its header, the first response exceeds the limit. A refusal must still say that the call was not executed.
    let without_handler = two.fabric.call(NodeId(1), Service::Orphans, Bytes::new(), TEST_TIMEOUT);
    let (first, second, third, refused) = tokio::join!(call(1000), call(1), call(1), without_handler);
    let no_room = Err(CallError::NoRoomForResponse);
    assert_eq!([first, second, third], [Ok(1000), no_room.clone(), no_room]);
    assert!(matches!(refused, Err(CallError::Refused(_))), "{refused:?}");
    assert_eq!(call(400).await, Ok(400));
    assert_eq!(two.fabric.connection(NodeId(1)), connection);
}

#[tokio::test]
async fn unread_responses_close_the_connection() {
    let silence_timeout = Duration::from_millis(200);
    let narrow = FabricOptions { queue_bytes_max: 256 * 1024, silence_timeout, ..options() };
    let one = Node::start_with(identity(1, 1), narrow, "127.0.0.1:0").await;
    let mut stream = TcpStream::connect(&one.address).await.unwrap();
    let mut hello = b"ABIDEFB1".to_vec();
    hello.extend([0, 0, 0, 18, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
    hello.extend(CLUSTER.to_be_bytes());
    hello.extend([0, 0, 0, 7, 0, 0, 0, 1]);
    stream.write_all(&hello).await.unwrap();
    // Requests responses of 64 KiB without reading them, until the other node closes the
    // connection.
    let mut call = vec![0, 1, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0, 0, 9];
    call.resize(14 + 0x1_0000, b'e');
    let refused = soon(async {
        loop {
            if stream.write_all(&call).await.is_err() {
                return true;
            }
        }
    })
    .await;
    assert!(refused);
}

#[tokio::test]
async fn a_new_connection_replaces_the_previous_one() {
    let (one, mut two) = pair().await;
    // Another connection of node 1, as if the network had lost the first one.
    let mut again = TcpStream::connect(&two.address).await.unwrap();
    let mut hello = b"ABIDEFB1".to_vec();
    hello.extend([0, 0, 0, 18, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
    hello.extend(CLUSTER.to_be_bytes());
    hello.extend([0, 0, 0, 1, 0, 0, 0, 1]);
    hello.extend([0, 0, 0, 3, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0]);
    hello.extend(b"new");
    again.write_all(&hello).await.unwrap();
    one.until(2, |state| !state.connected).await;
    assert_eq!(two.next().await, (NodeId(1), Bytes::from_static(b"new")));
}

#[tokio::test]
async fn a_false_generation_does_not_lock_the_real_node_out() {
    let (one, two) = pair().await;
    let mut false_two = TcpStream::connect(&one.address).await.unwrap();
    false_two.write_all(&hello(2, u32::MAX)).await.unwrap();
    two.until(1, |state| !state.connected).await;
    drop(false_two);
    two.connected(1).await;
    assert_eq!(two.call(1, "echo").await.unwrap(), "echo");
}

#[tokio::test]
async fn a_closed_fabric_rejects_messages_and_calls() {
    let (one, two) = pair().await;
    one.fabric.close();
    assert_eq!(one.send(2, "late"), Err(SendError::Unreachable));
    two.until(1, |state| !state.connected).await;
}

#[tokio::test]
async fn a_node_cannot_use_the_id_of_another_one() {
    let one = Node::start(1, 1).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    one.meet(&[(2, 1, &listener.local_addr().unwrap().to_string())]);
    let two = Fabric::new(identity(2, 1), options());
    let (stream, _) = listener.accept().await.unwrap();
    let Ok(Sniffed::Fabric(stream)) = sniff(stream, TEST_TIMEOUT).await else {
        panic!("expected a connection of a node");
    };
    // The certificate belongs to N3.
    two.accept_as(stream, &|node| node == NodeId(3)).await;
    let problem = one.until(2, |state| state.problem.is_some()).await.problem;
    assert!(problem.unwrap().contains("certificate"));
}
