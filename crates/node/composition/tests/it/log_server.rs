//! A node starts the checks of its log server, and lets it write only formats that all members can read.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use abide_log::{AppendRequest, LocalLog as _, Record};
use abide_log_server::{LogServer, LogServerOptions};
use abide_types::{Epoch, Feature, Lsn, PartitionId};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::alone::alone;
use crate::directory::Directory;

/// Fills the current file of the write-ahead log with one record, so that the next write begins another file.
async fn fill_wal(directory: &Directory) {
    let path = directory.path("log");
    let fill = move || {
        let options = LogServerOptions { wal_file_bytes: 64 << 10, ..LogServerOptions::default() };
        let record = Record::new(PartitionId(9), Epoch(1), Lsn(1), vec![7; (1 << 20) - 400].into());
        let append = AppendRequest {
            partition: PartitionId(9),
            epoch: Epoch(1),
            base: Lsn(1),
            first: Lsn(1),
            committed: Lsn(1),
            trimmed: Lsn::ZERO,
            probe: false,
            reserve: false,
            recovery: None,
            records: vec![record].into(),
        };
        LogServer::open(&path, options).unwrap().append(append, Box::new(|_| ()));
    };
    tokio::task::spawn_blocking(fill).await.unwrap();
}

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

#[tokio::test(flavor = "multi_thread")]
async fn a_node_salts_no_file_until_all_members_can_read_it() {
    alone(async || {
        let mut supports = abide_node_member::supports();
        supports.features.remove(Feature::SaltedWal.name().unwrap());
        let enabled = supports.features.clone();
        let mut directory = Directory::new();
        directory.provision_with_peer(|cluster| cluster.features = enabled, Some(supports)).await;
        fill_wal(&directory).await;
        run_until_counted(&mut directory, "abide_log_server_copied_bytes_total").await;
        for file in fs::read_dir(directory.path("log/journal")).unwrap() {
            // The node can delete a spare file at any time.
            let content = fs::read(file.unwrap().path()).unwrap_or_default();
            assert!(!content.starts_with(b"ABIDEJR2"));
        }
    })
    .await;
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
