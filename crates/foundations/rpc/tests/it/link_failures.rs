//! What a fabric reports about the peers that it cannot connect to.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use abide_rpc::proto::cluster::LinkFailure;
use abide_rpc::proto::cluster::link_failure::Answer;
use abide_rpc::{Fabric, FabricOptions, Identity, Peer, Sniffed, sniff};
use abide_types::{Generation, NodeId};
use tokio::net::{TcpListener, TcpSocket};
use tokio::time::{sleep, timeout};

const TIMEOUT: Duration = Duration::from_secs(30);

struct Node {
    fabric: Arc<Fabric>,
    address: String,
    accepted: Arc<AtomicUsize>,
}

impl Node {
    async fn start(node: u32) -> Self {
        let identity = Identity { fingerprint: 7, node: NodeId(node), generation: Generation(1) };
        let options = FabricOptions {
            silence_timeout: TIMEOUT,
            connect_timeout: TIMEOUT,
            handshake_timeout: TIMEOUT,
            ..FabricOptions::default()
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let node = Self { fabric: Fabric::new(identity, options), address, accepted: Arc::default() };
        tokio::spawn(serve(listener, Arc::clone(&node.fabric), Arc::clone(&node.accepted)));
        node
    }

    fn meet(&self, peers: &[(u32, &str)]) {
        let peer = |address: &str| Peer { address: address.to_owned(), generation: Generation(1) };
        self.fabric.set_peers(peers.iter().map(|(node, address)| (NodeId(*node), peer(address))).collect());
    }

    async fn failure(&self, wanted: impl Fn(&LinkFailure) -> bool) -> LinkFailure {
        until(|| self.fabric.link_failures().into_iter().find(&wanted)).await
    }
}

async fn serve(listener: TcpListener, fabric: Arc<Fabric>, accepted: Arc<AtomicUsize>) {
    while let Ok((stream, _)) = listener.accept().await {
        accepted.fetch_add(1, Ordering::Relaxed);
        let fabric = Arc::clone(&fabric);
        tokio::spawn(async move {
            if let Ok(Sniffed::Fabric(stream)) = sniff(stream, TIMEOUT).await {
                fabric.accept(stream).await;
            }
        });
    }
}

async fn until<T>(find: impl Fn() -> Option<T>) -> T {
    let found = async {
        loop {
            match find() {
                Some(found) => return found,
                None => sleep(Duration::from_millis(5)).await,
            }
        }
    };
    timeout(TIMEOUT, found).await.unwrap()
}

#[tokio::test]
async fn an_address_that_leads_to_the_node_itself_is_named_until_it_is_corrected() {
    let one = Node::start(1).await;
    let two = Node::start(2).await;
    one.meet(&[(2, &one.address)]);
    let failure = one.failure(|failure| failure.node == 2).await;
    assert_eq!(failure.answer(), Answer::OtherNode);
    assert_eq!(failure.error, format!("the `advertised-address` {} leads to N1, not N2", one.address));

    one.meet(&[(2, &two.address)]);
    until(|| one.fabric.connection(NodeId(2))).await;
    assert_eq!(one.fabric.link_failures(), []);
}

#[tokio::test]
async fn a_duplicate_address_leaves_the_connection_to_its_owner_open() {
    let one = Node::start(1).await;
    let two = Node::start(2).await;
    two.meet(&[(1, &one.address)]);
    let connection = until(|| two.fabric.connection(NodeId(1))).await;

    two.meet(&[(1, &one.address), (3, &one.address)]);
    let failure = two.failure(|failure| failure.node == 3).await;
    assert_eq!(failure.answer(), Answer::OtherNode);
    assert!(failure.error.ends_with("leads to N1, not N3"), "{failure:?}");
    assert_eq!(one.accepted.load(Ordering::Relaxed), 1);
    assert_eq!(two.fabric.connection(NodeId(1)), Some(connection));
}

#[tokio::test]
async fn a_closed_port_differs_from_a_process_that_declines_and_from_a_peer_that_connects() {
    let one = Node::start(1).await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    one.meet(&[(2, &socket.local_addr().unwrap().to_string())]);
    let failure = one.failure(|failure| failure.node == 2).await;
    assert_eq!(failure.answer(), Answer::None);
    assert!(!failure.has_inbound);

    let two = Node::start(2).await;
    two.meet(&[(1, &one.address)]);
    assert_eq!(one.failure(|failure| failure.has_inbound).await.answer(), Answer::None);

    let listener = socket.listen(8).unwrap();
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    one.failure(|failure| failure.answer() == Answer::Declined).await;
}
