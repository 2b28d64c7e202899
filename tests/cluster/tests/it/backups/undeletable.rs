//! A bucket that refuses deletions, as with a retention policy. Its requests are those of the API reference of S3.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use abide_test_cluster::observe::{self, until};
use abide_test_cluster::{Cluster, Options};
use axum::Router;
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use http::{Method, StatusCode, Uri};
use tokio::net::TcpListener;

type Objects = Arc<Mutex<BTreeMap<String, Bytes>>>;

async fn answer(
    State(objects): State<Objects>,
    method: Method,
    uri: Uri,
    Query(query): Query<BTreeMap<String, String>>,
    body: Bytes,
) -> Response {
    let mut objects = objects.lock().unwrap();
    let key = uri.path().trim_start_matches("/vault/").to_owned();
    let headers = [("etag", "\"1\""), ("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT")];
    match (method, query.get("prefix")) {
        (Method::PUT, _) => {
            objects.insert(key, body);
            headers.into_response()
        }
        (Method::GET, Some(prefix)) => {
            let listed = objects.iter().filter(|(key, _)| key.starts_with(prefix)).map(|(key, content)| {
                let time = "<LastModified>2026-01-01T00:00:00Z</LastModified>";
                format!("<Contents><Key>{key}</Key><Size>{}</Size>{time}</Contents>", content.len())
            });
            format!("<ListBucketResult>{}</ListBucketResult>", String::from_iter(listed)).into_response()
        }
        (Method::GET | Method::HEAD, None) => match objects.get(&key) {
            Some(content) => (headers, content.clone()).into_response(),
            None => StatusCode::NOT_FOUND.into_response(),
        },
        _ => (StatusCode::FORBIDDEN, "<Error><Code>AccessDenied</Code></Error>").into_response(),
    }
}

async fn cluster_with_bucket() -> (Cluster, Objects) {
    let objects = Objects::default();
    let bucket = Router::new().fallback(answer).layer(DefaultBodyLimit::disable()).with_state(Arc::clone(&objects));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = format!(
        "worker.snapshots = {{ aws-endpoint-url = 'http://{}', aws-allow-http = true, aws-region = 'us-east-1', \
         aws-access-key-id = 'key', aws-secret-access-key = 'secret' }}",
        listener.local_addr().unwrap()
    );
    tokio::spawn(async move { axum::serve(listener, bucket).await });
    (Cluster::start(1, Options::small().with_partitions(1).with_config(config)).await, objects)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_deletion_blocks_neither_backups_nor_the_next_deletion() {
    let (cluster, objects) = cluster_with_bucket().await;
    for _ in 0..2 {
        cluster.operator("backup create --to s3://vault/shop").await;
        let manifest = objects.lock().unwrap().keys().find(|key| key.starts_with("shop/backups/")).cloned().unwrap();
        let id = manifest.split('/').nth(2).unwrap();
        let refused = cluster.tool(0, &["backup", "delete", id, "--at", "s3://vault/shop", "--yes"]).await;
        assert!(refused.stderr.contains("AccessDenied"), "{refused:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_backups_go_on_and_status_says_that_none_is_deleted() {
    let (cluster, objects) = cluster_with_bucket().await;
    cluster.operator("backup schedule --every 2s --keep 1 --to s3://vault/shop").await;

    let count = |prefix: &str| objects.lock().unwrap().keys().filter(|key| key.starts_with(prefix)).count();
    until("four backups are made", async || 4 <= count("shop/backups/")).await;
    assert!(4 <= count("shop/backup-marks/making-"));
    assert_eq!(count("shop/backup-marks/deleting-"), 0);
    let problem = observe::problem(&cluster, 0, "backup-failed").await;
    assert!(problem["message"].as_str().unwrap().contains("no old backups are deleted"), "{problem}");
}
