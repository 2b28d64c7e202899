//! A node starts the checks of its log server.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::alone::alone;
use crate::directory::Directory;

/// Runs a node until a metric is positive. Call it only in [`alone`], because the nodes of a process share their metrics.
async fn run_until_counted(directory: &mut Directory, metric: &str) {
    let address = directory.choose_address();
    let is_positive = |line: &str| line.starts_with(metric) && !line.ends_with(" 0");
    let counted = async {
        while !read_metrics(address).await.unwrap_or_default().lines().any(is_positive) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        () = counted => {}
        failure = directory.run_until_failure() => panic!("{failure}"),
    }
}

async fn read_metrics(address: SocketAddr) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await?;
    let mut text = String::new();
    stream.read_to_string(&mut text).await?;
    Ok(text)
}

/// The first check begins ten seconds after the start.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_checks_its_records_in_the_background() {
    alone(async || {
        let mut directory = Directory::new();
        directory.provision().await;
        run_until_counted(&mut directory, "abide_log_server_checked_bytes_total").await;
    })
    .await;
}
