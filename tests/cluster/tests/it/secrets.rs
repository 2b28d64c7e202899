//! With the default settings, other users of the machine cannot read the data, and viewers cannot read credentials.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use abide_test_cluster::{Cluster, Options};
use http::Method;
use restate_sdk::prelude::*;
use serde_json::json;

/// The bits of a mode that apply to other users.
const OTHERS: u32 = 0o007;

struct Shop;

#[restate_sdk::service]
impl Shop {
    /// Returns the names of the headers whose value is `hunter2`.
    #[handler]
    async fn buy(&self, ctx: Context<'_>) -> HandlerResult<String> {
        let secret = ctx.headers().iter().filter(|(_, value)| *value == "hunter2");
        let mut names: Vec<String> = secret.map(|(name, _)| name.to_string()).collect();
        names.sort();
        Ok(names.join(" "))
    }
}

/// A file or folder and everything below it, with the modes. Skips what a running node deletes meanwhile.
fn modes(path: &Path) -> Vec<(PathBuf, u32)> {
    let Ok(metadata) = fs::metadata(path) else {
        return Vec::new();
    };
    let mut found = vec![(path.to_owned(), metadata.permissions().mode())];
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        found.extend(modes(&entry.path()));
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn other_users_cannot_read_data_snapshots_or_backups_whatever_the_umask() {
    let folder = tempfile::tempdir().unwrap();
    let snapshots = folder.path().join("snapshots");
    let backups = folder.path().join("backups");
    let config = format!("worker.snapshots.destination = 'file://{}'", snapshots.display());
    let mut cluster = Cluster::prepare(1, Options::small().with_config(config));
    cluster.set_wrapper(0, &["sh", "-c", r#"umask 000 && exec "$0" "$@""#]);
    cluster.start_nodes().await;
    cluster.register_endpoint(Endpoint::builder().bind(Shop).build()).await;
    cluster.api().post_empty(&format!("{}/Shop/buy", cluster.ingress(0))).await.expect_success();
    cluster.operator("snapshots create").await;
    cluster.operator(&["backup", "create", "--to", backups.to_str().unwrap()]).await;

    for root in [snapshots, backups, cluster.data(0)] {
        let found = modes(&root);
        assert!(found.iter().any(|(path, _)| path.is_file()), "{} has no files", root.display());
        for (path, mode) in found {
            assert_eq!(mode & OTHERS, 0, "{} has the mode {mode:o}", path.display());
            // Nodes with different users share a folder through their group.
            assert_ne!(mode & 0o040, 0, "{} has the mode {mode:o}", path.display());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn handlers_receive_the_credentials_that_queries_do_not_show() {
    // As in the output of `--dump-config` of release 0.8.0, with one more name.
    let ingress = "secret-headers = ['authorization', 'cookie', 'proxy-authorization', 'x-shop-pin']".to_owned();
    let cluster = Cluster::start(1, Options { ingress, ..Options::small() }).await;
    cluster.register_endpoint(Endpoint::builder().bind(Shop).build()).await;
    let names = ["authorization", "cf-access-jwt-assertion", "x-amz-security-token", "x-api-key", "x-shop-pin"];
    let mut headers = names.map(|name| (name, "hunter2")).to_vec();
    headers.push(("idempotency-key", "first"));
    headers.push(("x-source", "newsletter"));
    let url = format!("{}/Shop/buy", cluster.ingress(0));
    let answer = cluster.api().request(Method::POST, &url, &headers, "").await.unwrap();
    assert_eq!(answer.expect_success(), json!(names.join(" ")));

    let journal = json!(cluster.query(0, "select entry_json from sys_journal").await).to_string();
    assert!(journal.contains("newsletter") && !journal.contains("hunter2"), "{journal}");
}
