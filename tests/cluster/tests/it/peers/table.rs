//! Sends each route of each port from each kind of peer. Other addresses of 127.0.0.0/8 stand for other machines.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use abide_test_cluster::observe::{self, logged};
use abide_test_cluster::{Cluster, Options, drill, free_port};
use reqwest::{Client, ClientBuilder};
use restate_sdk::prelude::*;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpSocket;

use super::routes::{self, Route};

const TRUSTED: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 8);
const LISTED: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 7);
const STRANGER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 6);
/// The code `UNAUTHENTICATED` of gRPC.
const GRPC_REFUSED: &str = "16";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Peer {
    ThisMachine,
    Socket,
    TrustedNetwork,
    ListedNode,
    Stranger,
    StrangerWithToken,
    LocalProxy,
    ProxyInTrustedNetwork,
    ProxyAtSocket,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Port {
    Ingress,
    Admin,
    Node,
    Metrics,
}

/// The ports at which each peer may do everything.
const TABLE: [(Peer, &[Port]); 9] = [
    (Peer::ThisMachine, &[Port::Ingress, Port::Admin, Port::Node]),
    (Peer::Socket, &[Port::Ingress, Port::Admin]),
    (Peer::TrustedNetwork, &[Port::Ingress, Port::Admin, Port::Node]),
    (Peer::ListedNode, &[Port::Node]),
    (Peer::Stranger, &[]),
    (Peer::StrangerWithToken, &[Port::Ingress, Port::Admin]),
    (Peer::LocalProxy, &[]),
    (Peer::ProxyInTrustedNetwork, &[]),
    (Peer::ProxyAtSocket, &[]),
];

impl Peer {
    /// `None` for a Unix socket.
    fn address(self) -> Option<IpAddr> {
        match self {
            Self::ThisMachine | Self::LocalProxy => Some(Ipv4Addr::LOCALHOST.into()),
            Self::TrustedNetwork | Self::ProxyInTrustedNetwork => Some(TRUSTED.into()),
            Self::ListedNode => Some(LISTED.into()),
            Self::Stranger | Self::StrangerWithToken => Some(STRANGER.into()),
            Self::Socket | Self::ProxyAtSocket => None,
        }
    }

    fn header(self, token: &str) -> Option<(&'static str, String)> {
        match self {
            Self::StrangerWithToken => Some(("authorization", format!("Bearer {token}"))),
            Self::LocalProxy | Self::ProxyAtSocket => Some(("x-forwarded-for", "127.0.0.1".to_owned())),
            Self::ProxyInTrustedNetwork => Some(("forwarded", "for=127.0.0.1".to_owned())),
            _ => None,
        }
    }
}

struct Node {
    cluster: Cluster,
    metrics: String,
    token: String,
}

impl Node {
    /// The node learns of the listed one by a reload, as when its cluster grows.
    async fn start(mode: &str) -> Self {
        let metrics = format!("127.0.0.1:{}", free_port());
        let config =
            format!("access.mode = '{mode}'\ntrusted-networks = ['127.0.1.0/24']\nmetrics.bind-address = '{metrics}'");
        let cluster = Cluster::start(1, Options::small().with_config(config)).await;
        drill::register(&cluster).await;
        let file = cluster.folder().join(format!("{}.toml", cluster.name(0)));
        let listed = format!("addresses = ['{LISTED}:{}', ", free_port());
        std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace("addresses = [", &listed)).unwrap();
        let node = cluster.id(0).unwrap().to_string();
        assert!(std::process::Command::new("kill").args(["-HUP", &node]).status().unwrap().success());
        logged(&cluster, 0, "configuration reloaded").await;
        let token = cluster.tool(0, "access token create ci --grant admin").await.stdout.trim().to_owned();
        Self { cluster, metrics, token }
    }

    fn url(&self, port: Port) -> String {
        match port {
            Port::Ingress => self.cluster.ingress(0),
            Port::Admin => self.cluster.admin(0),
            Port::Node => format!("http://{}", self.cluster.node_address(0)),
            Port::Metrics => format!("http://{}", self.metrics),
        }
    }

    /// `None` if the peer needs a Unix socket, and the port has none.
    fn client(&self, peer: Peer, port: Port) -> Option<ClientBuilder> {
        let builder = Client::builder().no_proxy().tls_certs_only([]).timeout(Duration::from_secs(60));
        let builder = builder.redirect(reqwest::redirect::Policy::none());
        match (peer.address(), port) {
            (Some(address), _) => Some(builder.local_address(address)),
            (None, Port::Ingress) => Some(builder.unix_socket(self.cluster.data(0).join("ingress.sock"))),
            (None, Port::Admin) => Some(builder.unix_socket(self.cluster.data(0).join("admin.sock"))),
            (None, Port::Node | Port::Metrics) => None,
        }
    }

    /// The requests have no body and name nothing that exists, so those that are allowed change nothing.
    async fn is_refused(&self, client: &Client, peer: Peer, port: Port, route: &Route) -> bool {
        let mut request = client.request(route.method.clone(), format!("{}{}", self.url(port), route.path));
        if let Some((name, value)) = peer.header(&self.token) {
            request = request.header(name, value);
        }
        if route.is_grpc {
            request = request.header("content-type", "application/grpc");
        }
        let response = request.send().await.unwrap();
        assert_ne!(response.status(), 403, "{peer:?} {}", route.path);
        response.status() == 401 || response.headers().get("grpc-status").is_some_and(|code| code == GRPC_REFUSED)
    }

    /// Whether the node answers a hello of its protocol between nodes, which it rejects as that of another cluster.
    async fn greets(&self, from: IpAddr) -> bool {
        const HELLO_HEAD: [u8; 14] = [0, 0, 0, 18, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        const HELLO: [u8; 18] = [0, 1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 99, 0, 0, 0, 1];
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::new(from, 0)).unwrap();
        let mut stream = socket.connect(self.cluster.node_address(0).parse().unwrap()).await.unwrap();
        stream.write_all(&[&b"ABIDEFB1"[..], &HELLO_HEAD, &HELLO].concat()).await.unwrap();
        stream.read_u8().await.is_ok()
    }
}

async fn check_table(mode: &str) {
    let mut node = Node::start(mode).await;
    let metrics = routes::of_node_port().into_iter().filter(|route| route.path == "/metrics").collect();
    let ports = [
        (Port::Ingress, routes::of_ingress()),
        (Port::Admin, routes::of_admin(&node.cluster).await),
        (Port::Node, routes::of_node_port()),
        (Port::Metrics, metrics),
    ];
    let mut wrong = Vec::new();
    for (peer, controlled) in TABLE {
        for (port, routes) in &ports {
            let Some(client) = node.client(peer, *port) else { continue };
            let client = client.http2_prior_knowledge().build().unwrap();
            for route in routes {
                let is_allowed = route.is_open || controlled.contains(port);
                if node.is_refused(&client, peer, *port, route).await == is_allowed {
                    wrong.push(format!("{peer:?} at {port:?}: {} {}", route.method, route.path));
                }
            }
        }
        if let (Some(address), None) = (peer.address(), peer.header("")) {
            assert_eq!(node.greets(address).await, controlled.contains(&Port::Node), "{peer:?}");
        }
    }
    assert!(wrong.is_empty(), "wrongly allowed or refused:\n{}", wrong.join("\n"));
    node.cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn each_peer_gets_its_routes_by_default() {
    check_table("off").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_peer_gets_the_same_routes_while_tokens_are_watched() {
    check_table("watch").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_names_the_peer_and_status_names_a_node_that_keeps_trying() {
    let node = Node::start("off").await;
    let stranger = node.client(Peer::Stranger, Port::Admin).unwrap().build().unwrap();
    for (port, remedy) in [(Port::Admin, "access token create NAME --grant viewer"), (Port::Node, "run `abidectl`")] {
        let text = stranger.get(format!("{}/services", node.url(port))).send().await.unwrap().text().await.unwrap();
        assert!([&STRANGER.to_string(), remedy, "`trusted-networks`"].iter().all(|part| text.contains(part)), "{text}");
    }
    let keeps_trying = async {
        while !node.greets(STRANGER.into()).await {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        () = keeps_trying => panic!("the stranger was let in"),
        problem = observe::problem(&node.cluster, 0, "node-refused") => {
            assert!(problem["message"].as_str().unwrap().contains(&STRANGER.to_string()), "{problem}");
        }
    }
}

struct Credentials;

#[service]
impl Credentials {
    #[handler]
    async fn show(&self, context: Context<'_>) -> HandlerResult<String> {
        Ok(context.headers().get("authorization").cloned().unwrap_or_default())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_never_reaches_a_handler() {
    let node = Node::start("off").await;
    node.cluster.register_endpoint(Endpoint::builder().bind(Credentials).build()).await;
    for peer in [Peer::ThisMachine, Peer::Stranger] {
        let client = node.client(peer, Port::Ingress).unwrap().build().unwrap();
        for (token, received) in [(node.token.as_str(), ""), ("abide_revoked", ""), ("of-shop", "Bearer of-shop")] {
            let request = client.post(format!("{}/Credentials/show", node.url(Port::Ingress))).bearer_auth(token);
            assert_eq!(request.send().await.unwrap().json::<String>().await.unwrap(), received);
        }
    }
}
