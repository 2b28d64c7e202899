//! A node whose task fails stops with the cause.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::time::Duration;

use abide_config::Config;
use abide_node::{LogFilter, Node, NodeError};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use crate::alone::alone;

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_in_a_supervised_task_stops_the_node() {
    alone(panic_beside_a_node).await;
}

async fn panic_beside_a_node() {
    let directory = tempfile::tempdir().unwrap();
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let ingress = TcpListener::bind(any).unwrap().local_addr().unwrap();
    let mut config = Config {
        node_name: "node1".to_owned(),
        base_dir: directory.path().to_owned(),
        default_num_partitions: 1,
        bind_address: Some(any),
        ..Config::default()
    };
    config.ingress.bind_address = Some(ingress);
    config.admin.bind_address = Some(any);
    let log_filter = LogFilter::new(String::new(), Box::new(|_| Ok(())));
    let node = tokio::spawn(Node::run(config, Box::new(|| unreachable!()), log_filter, "test"));

    let stop = CancellationToken::new();
    abide_supervisor::spawn("example", &stop, async move {
        while TcpStream::connect(ingress).await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("expected by a test");
    });
    let failure = node.await.unwrap().unwrap_err();
    assert!(matches!(failure, NodeError::Task(_)), "{failure}");
    let text = failure.to_string();
    assert!(text.starts_with("task 'example' panicked at "), "{text}");
    assert!(text.ends_with("expected by a test"), "{text}");
}
