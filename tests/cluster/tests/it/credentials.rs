//! Credentials are replaced while they are in use, and status names those that do not work.
//!
//! `tls.rs` replaces certificates and tokens, `id_tokens.rs` Google's key, `runners/access.rs` a runner's authority, and
//! the tests of Kafka its certificates.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use abide_test_cluster::observe::{self, eventually, require, until};
use abide_test_cluster::{Certificates, Cluster, Options, serve};
use axum::Router;
use axum::routing::get;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::{Method, StatusCode};
use restate_sdk::prelude::*;
use serde_json::json;
use tokio::net::TcpListener;

struct Shop;

#[restate_sdk::service]
impl Shop {
    #[handler]
    async fn buy(&self, _ctx: Context<'_>) -> HandlerResult<()> {
        Ok(())
    }
}

/// Creates a signing key with the command of the manual, and returns its public part.
async fn create_key(cluster: &Cluster, path: &Path) -> String {
    let created = Command::new("openssl").args(["genpkey", "-algorithm", "ed25519", "-out"]).arg(path).status();
    assert!(created.unwrap().success());
    cluster.tool(0, &["access", "public-key", path.to_str().unwrap()]).await.stdout.trim().to_owned()
}

/// Serves `Shop` for requests that are signed with one of the keys.
async fn shop_for(keys: &[&str]) -> String {
    let endpoint = keys.iter().fold(Endpoint::builder(), |endpoint, key| endpoint.identity_key(key).unwrap());
    serve(endpoint.bind(Shop).build(), "127.0.0.1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_signing_key_is_replaced_under_load() {
    let folder = tempfile::tempdir().unwrap();
    let [live, next] = ["identity.pem", "next.pem"].map(|name| folder.path().join(name));
    let config = format!(
        "default-retry-policy = {{ max-attempts = 1, on-max-attempts = 'kill' }}\n\
         worker.invoker.request-identity-private-key-pem-file = '{}'",
        live.display()
    );
    let mut cluster = Cluster::prepare(1, Options::small().with_config(config));
    let [old, new] = [create_key(&cluster, &live).await, create_key(&cluster, &next).await];
    cluster.start_nodes().await;
    cluster.register(&shop_for(&[&old, &new]).await).await;

    let is_over = AtomicBool::new(false);
    let load = async {
        while !is_over.load(Ordering::Relaxed) {
            cluster.api().post_empty(&format!("{}/Shop/buy", cluster.ingress(0))).await.expect_success();
        }
    };
    let rotation = async {
        fs::write(&live, "-----BEGIN PRIVATE KEY-----\nMC4CAQAw").unwrap();
        let problem = observe::problem(&cluster, 0, "credential-invalid").await;
        assert!(problem["message"].as_str().unwrap().contains("signing key, and keeps the former"), "{problem}");
        fs::rename(&next, &live).unwrap();
        observe::logged(&cluster, 0, &new).await;
        observe::healthy(&cluster).await;
        cluster.register(&shop_for(&[&new]).await).await;
        is_over.store(true, Ordering::Relaxed);
    };
    tokio::join!(load, rotation);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_does_not_verify_with_another_key() {
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("key");
    let place = format!("file://{}/backups", folder.path().display());
    fs::write(&key, "a".repeat(64)).unwrap();
    let config = format!("worker.snapshots.backup-key-file = '{}'", key.display());
    let cluster = Cluster::start(1, Options::small().with_config(config)).await;
    cluster.operator("access token create shop --grant caller").await;
    let verify = async || cluster.tool(0, &["backup", "verify", "--at", &place]).await;

    fs::write(&key, "").unwrap();
    cluster.operator(&["backup", "create", "--to", &place]).await;
    observe::problem(&cluster, 0, "credential-invalid").await;

    fs::write(&key, "b".repeat(64)).unwrap();
    let refused = verify().await;
    assert!(refused.code == Some(1) && refused.stderr.contains("is intact, but"), "{refused:?}");
    fs::write(&key, "a".repeat(64)).unwrap();
    assert_eq!(verify().await.code, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_issuer_that_is_down_is_in_the_status_until_it_accepts_a_new_token_file() {
    let seen = Arc::new(Mutex::new(BTreeSet::new()));
    let asked = Arc::clone(&seen);
    let keys = async move |headers: http::HeaderMap| {
        let token = headers["authorization"].to_str().unwrap().to_owned();
        let status = if token == "Bearer new" { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        asked.lock().unwrap().insert(token);
        (status, r#"{"keys": []}"#)
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let issuer = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, Router::new().route("/keys", get(keys))).await });
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "old").unwrap();
    let config = format!(
        "access = {{ mode = 'watch', issuers = [{{ issuer = '{issuer}', audience = 'abide', claim = 'scope', \
         keys = '{issuer}/keys', token-file = '{}' }}] }}",
        file.path().display()
    );
    let cluster = Cluster::start(1, Options::small().with_config(config)).await;
    let parts = [json!({"alg": "EdDSA"}), json!({"iss": issuer})].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    let token = format!("Bearer {}.AAAA", parts.join("."));
    let url = format!("{}/services", cluster.admin(0));
    cluster.api().request(Method::GET, &url, &[("authorization", &token)], "").await.unwrap();

    let problem = observe::problem(&cluster, 0, "issuer-unreachable").await;
    assert!(problem["message"].as_str().unwrap().contains("refuses all of its tokens"), "{problem}");
    fs::write(&file, "").unwrap();
    observe::problem(&cluster, 0, "credential-invalid").await;
    fs::write(&file, "new\n").unwrap();
    observe::healthy(&cluster).await;
    assert_eq!(Vec::from_iter(seen.lock().unwrap().iter()), ["Bearer new", "Bearer old"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_token_is_named_until_it_is_pruned() {
    let mut cluster = Cluster::start(1, Options::small()).await;
    let created = cluster.tool(0, "access token create gpu --grant viewer --days 1").await;
    let patch = r#"[{"op": "replace", "path": "/tokens/0/expires_at_ms", "value": 1}]"#;
    cluster.operator(&["metadata", "patch", "--key", "access", "--patch", patch, "--yes"]).await;
    let problem = observe::problem(&cluster, 0, "token-expired").await;
    assert!(problem["message"].as_str().unwrap().contains("gpu"), "{problem}");

    let certificates = Certificates::create(&cluster).await;
    let mut variables = certificates.variables(cluster.name(0), "required");
    variables.push(("ABIDE_ACCESS__MODE".to_owned(), "required".to_owned()));
    cluster.kill(0);
    cluster.set_environment(0, variables);
    cluster.start_node(0);
    let api = certificates.client(Duration::from_secs(30));
    let url = format!("{}/services", cluster.admin(0).replace("http", "https"));
    let token = format!("Bearer {}", created.stdout.trim());
    eventually("the refusal names the expiry", async || {
        let answer = api.request(Method::GET, &url, &[("authorization", &token)], "").await;
        let text = answer.map_err(|error| error.to_string())?.text();
        require(text.contains("it has expired"), text)
    })
    .await;
    let tool =
        async |words: &[&str]| cluster.tool(0, &[&["--certificates", certificates.folder()], words].concat()).await;
    until("the token is pruned", async || tool(&["access", "token", "prune", "--yes"]).await.code == Some(0)).await;
    until("the notice ends", async || {
        let status = tool(&["status"]).await;
        status.code == Some(0) && !status.stdout.contains("token-expired")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_of_azure_names_its_variables() {
    // A closed port, in case the machine of the test has the variable of an account.
    let closed = format!("http://127.0.0.1:{}", abide_test_cluster::free_port());
    let mut cluster = Cluster::prepare(1, Options::small());
    let variables = ["AZURE_STORAGE_ENDPOINT", "AZURE_MSI_ENDPOINT"].map(|name| (name.to_owned(), closed.clone()));
    cluster.set_environment(0, variables.to_vec());
    cluster.start_nodes().await;
    let refused = cluster.tool(0, "backup create --to az://vault/shop").await;
    assert!(refused.stderr.contains("AZURE_STORAGE_ACCOUNT_NAME"), "{refused:?}");
}
