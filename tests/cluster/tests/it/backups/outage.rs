//! An S3 server becomes unreachable during a daily backup, or during a recovery.
//!
//! The server is moto, or the MinIO whose path is in `ABIDE_TEST_MINIO`.

use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use abide_test_cluster::{Cluster, Options};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};

use super::{next_backup, printed, status};
use crate::recovery::disks::Disks;

const URL: &str = "s3://abide/daily";

/// The network between the nodes and the server.
#[derive(Clone, Copy, PartialEq)]
enum Link {
    Up,
    /// Fails after it has delivered a request with this beginning.
    UpUntil(&'static str),
    Down,
}

/// Returns the server, which stops when it is dropped, and the URL of a proxy.
async fn start_store(link: Arc<Mutex<Link>>) -> (Child, String) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/partitions/snapshots/tests/stores");
    let mut command = Command::new(folder.join(".venv/bin/python"));
    command.arg(folder.join("store.py")).arg("s3");
    let server = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut server = server.expect("run scripts/bootstrap stores");
    let mut lines = BufReader::new(server.stdout.take().unwrap()).lines();
    let address = lines.next_line().await.unwrap().unwrap().replace("http://", "");
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, address.clone(), Arc::clone(&link)));
        }
    });
    (server, url)
}

async fn forward(mut client: TcpStream, address: String, link: Arc<Mutex<Link>>) -> Option<()> {
    let mut server = TcpStream::connect(address).await.ok()?;
    let mut request = vec![0; 1 << 16];
    let mut reply = vec![0; 1 << 16];
    let mut is_last = false;
    loop {
        tokio::select! {
            read = client.read(&mut request) => {
                let link = *link.lock().unwrap();
                let read = &request[..read.ok().filter(|length| *length > 0 && link != Link::Down)?];
                is_last |= matches!(link, Link::UpUntil(last) if read.starts_with(last.as_bytes()));
                server.write_all(read).await.ok()?;
            }
            read = server.read(&mut reply) => {
                if is_last {
                    *link.lock().unwrap() = Link::Down;
                    return None;
                }
                client.write_all(&reply[..read.ok().filter(|length| *length > 0)?]).await.ok()?;
            }
        }
    }
}

fn config(endpoint: &str) -> String {
    format!(
        "worker.snapshots.aws-endpoint-url = \"{endpoint}\"\n\
         worker.snapshots.aws-allow-http = true\n\
         worker.snapshots.aws-region = \"us-east-1\"\n\
         worker.snapshots.aws-access-key-id = \"key\"\n\
         worker.snapshots.aws-secret-access-key = \"not-secret\"\n\
         worker.snapshots.object-store-retry-policy.max-attempts = 1"
    )
}

/// Makes the next backup due, as if a day had passed.
async fn make_due(cluster: &Cluster) {
    let patch = json!([{ "op": "add", "path": "/good_at", "value": 0 }]).to_string();
    cluster.operator(&["metadata", "patch", "-k", "backups", "-p", &patch, "--yes"]).await;
}

/// Waits until the current run has ended.
async fn idle(cluster: &Cluster) {
    printed(cluster, "metadata get backups", |shown| shown.to_string().contains("\"claim\":null")).await;
}

/// Returns the schedule during the outage and after it.
async fn outage_after(request: &'static str) -> (Value, Value) {
    let link = Arc::new(Mutex::new(Link::Up));
    let (_server, endpoint) = start_store(Arc::clone(&link)).await;
    let options = Options::small().with_config(config(&endpoint));
    let cluster = Cluster::start(1, options).await;
    cluster.operator(&["backup", "schedule", "--every", "1d", "--keep", "3", "--to", URL]).await;
    let mut schedule = Value::Null;
    let mut old = Vec::new();
    while old.len() < 3 {
        schedule = next_backup(&cluster, &schedule).await;
        old.push(schedule["last_backup"].clone());
        idle(&cluster).await;
        if old.len() == 3 {
            *link.lock().unwrap() = Link::UpUntil(request);
        }
        make_due(&cluster).await;
    }
    status(&cluster, |text| text.contains("[backup-failed]")).await;
    let during = cluster.operator("backup schedule").await.remove(0);
    *link.lock().unwrap() = Link::Up;

    let after = next_backup(&cluster, &schedule).await;
    status(&cluster, |text| text.contains("is healthy")).await;
    let listed = cluster.operator(&["backup", "list", "--at", URL]).await;
    let ids: Vec<_> = listed.iter().map(|backup| &backup["id"]).collect();
    // The oldest one stays, because the others are younger than two days.
    assert_eq!((ids.len(), ids[0], ids[2]), (3, &old[0], &after["last_backup"]));
    for id in ids {
        let id = id.as_str().unwrap();
        cluster.operator(&["backup", "verify", id, "--at", URL]).await;
    }
    (during, after)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_backup_is_repeated_and_keeps_the_history() {
    let outages = ["PUT /abide/daily/backup-data/", "PUT /abide/daily/backups/"].map(outage_after);
    for (during, after) in futures::future::join_all(outages).await {
        assert_ne!(during["last_backup"], after["last_backup"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_pruning_is_repeated_without_a_backup() {
    let (during, after) = outage_after("PUT /abide/daily/backup-marks/deleting").await;
    assert_eq!(during["last_backup"], after["last_backup"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_asks_before_it_does_without_the_bucket() {
    let link = Arc::new(Mutex::new(Link::Up));
    let (_server, endpoint) = start_store(Arc::clone(&link)).await;
    let disks =
        Disks::start(5, &format!("{}\nworker.snapshots.destination = \"s3://abide/snapshots\"", config(&endpoint)))
            .await;
    disks.recover_without_repository(|is_up| *link.lock().unwrap() = if is_up { Link::Up } else { Link::Down }).await;
}
