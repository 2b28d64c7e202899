//! Runs the commands of "Make a staging cluster" in the manual, and watches what belongs to production.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use abide_test_cluster::observe::{self, until};
use abide_test_cluster::{Cluster, Options, beside_the_test, serve};
use http::Method;
use restate_sdk::prelude::*;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};

use super::{printed, status};

const PAGE: &str = include_str!("../../../../../docs/operate/backup.md");

/// The steps that a service has run. Those of an order that waits are the ID of its awakeable.
#[derive(Clone, Default)]
struct Shop(Arc<Mutex<Vec<String>>>);

impl Shop {
    fn steps(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }

    async fn step(&self, ctx: &Context<'_>, name: String) -> Result<(), TerminalError> {
        let shop = self.clone();
        ctx.run(move || async move {
            shop.0.lock().unwrap().push(name);
            Ok(())
        })
        .await
    }

    async fn serve(&self) -> String {
        serve(Endpoint::builder().bind(self.clone()).build(), "127.0.0.1").await
    }
}

#[service]
impl Shop {
    #[handler]
    async fn order(&self, ctx: Context<'_>) -> HandlerResult<()> {
        let (id, approval) = ctx.awakeable::<String>();
        self.step(&ctx, id).await?;
        approval.await?;
        Ok(self.step(&ctx, "charge".to_owned()).await?)
    }

    #[handler]
    async fn tick(&self, ctx: Context<'_>) -> HandlerResult<()> {
        Ok(self.step(&ctx, "tick".to_owned()).await?)
    }
}

/// A port that counts its connections, and passes them on to `target` if there is one.
async fn counted(target: Option<String>) -> (u16, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let count = Arc::new(AtomicUsize::new(0));
    let counting = Arc::clone(&count);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            counting.fetch_add(1, Ordering::Relaxed);
            if let Some(target) = &target {
                let mut server = TcpStream::connect(target.trim_start_matches("http://")).await.unwrap();
                tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
            }
        }
    });
    (port, count)
}

fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            all.extend(contents(&path));
        } else {
            all.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    all
}

/// The commands of the section, in their order.
fn commands() -> Vec<String> {
    let section = PAGE.split("\n## ").find(|section| section.starts_with("Make a staging cluster")).unwrap();
    let joined = section.replace("\\\n", "");
    joined.lines().filter_map(|line| line.trim_start().strip_prefix("$ ")).map(str::to_owned).collect()
}

async fn run(cluster: &Cluster, command: &str) {
    let programs = beside_the_test("abidectl");
    let path = format!("{}:{}", programs.parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut shell = tokio::process::Command::new("sh");
    shell.args(["-c", &command.replace("localhost:9070", &cluster.admin(0))]);
    shell.env("PATH", path).env("no_proxy", "127.0.0.1");
    shell.env("ABIDECTL_ADDRESS", cluster.node_address(0)).env("ABIDE_ADMIN_URL", cluster.admin(0));
    let output = shell.output().await.unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
}

/// The values of the field `id` in the list at `/name`.
async fn ids(cluster: &Cluster, name: &str) -> Vec<String> {
    let listed = cluster.ask(0, Method::GET, &format!("/{name}"), &Value::Null).await.expect_success();
    listed[name].as_array().unwrap().iter().map(|item| item["id"].as_str().unwrap().to_owned()).collect()
}

/// Gives production a pinned invocation, a deployment in the registry, two schedules, a subscription and a token.
/// Returns the ID of the invocation.
async fn prepare(production: &Cluster, shop: &Shop, service: u16, broker: u16) -> String {
    production.register(&format!("http://127.0.0.1:{service}")).await;
    let accepted = production.api().post_empty(&format!("{}/Shop/order/send", production.ingress(0))).await;
    let order = accepted.expect_success()["invocationId"].as_str().unwrap().to_owned();
    until("the order waits", async || !shop.steps().is_empty()).await;
    let instance = json!({ "serviceId": "shop", "instanceId": "a", "ip": "127.0.0.1", "port": service });
    let registry = format!("{}/api/v1/registry/instances", production.ingress(0));
    production.api().post(&registry, &instance).await.expect_success();
    production.register("registry://shop").await;
    for name in ["wanted", "unwanted"] {
        let schedule = json!({ "service": "Shop", "handler": "tick", "interval": "1s" });
        production.configure(Method::PUT, &format!("/schedules/{name}"), &schedule).await;
    }
    let kafka = json!({ "name": "shop", "properties": { "bootstrap.servers": format!("127.0.0.1:{broker}") } });
    production.configure(Method::POST, "/kafka-clusters", &kafka).await;
    let subscription = json!({ "source": "kafka://shop/orders", "sink": "service://Shop/tick" });
    production.configure(Method::POST, "/subscriptions", &subscription).await;
    production.operator(&["access", "token", "create", "runners", "--grant", "runner on shop"]).await;
    until("a schedule has run", async || shop.steps().len() > 1).await;
    order
}

#[tokio::test(flavor = "multi_thread")]
async fn a_staging_cluster_calls_no_service_of_production_and_writes_to_none_of_its_destinations() {
    let place = TempDir::new().unwrap();
    let root = place.path().display();
    let backups = format!("file://{root}/production/backups");
    let config = |side: &str| format!("worker.snapshots.destination = \"file://{root}/{side}/snapshots\"\n");
    fs::write(place.path().join("key"), "1".repeat(64)).unwrap();
    let with_key = format!("{}worker.snapshots.backup-key-file = \"{root}/key\"\n", config("production"));
    let mut production = Cluster::start(1, Options::small().with_config(with_key)).await;
    let live_shop = Shop::default();
    let (service, calls) = counted(Some(live_shop.serve().await)).await;
    let (broker, consumers) = counted(None).await;
    let order = prepare(&production, &live_shop, service, broker).await;
    until("production has contacted its broker", async || consumers.load(Ordering::Relaxed) > 0).await;
    production.operator("snapshots create").await;
    production.operator(&["backup", "schedule", "--every", "1h", "--to", &backups]).await;
    printed(&production, "backup schedule", |shown| shown["last_backup"].is_string()).await;
    // From here on, each connection and each changed file is one of staging.
    production.kill(0);
    let mut options = Options::small().with_config(config("staging"));
    options.unprovisioned = true;
    let mut staging = Cluster::start(1, options).await;
    status(&staging, |text| text.contains("has not joined")).await;
    let connections = || [&calls, &consumers].map(|count| count.load(Ordering::Relaxed));
    let connections_before = connections();
    let files_before = contents(&place.path().join("production"));

    let shop = Shop::default();
    let url = shop.serve().await;
    for command in commands() {
        let command = command.replace("s3://backups/cluster1", &backups).replace("http://shop.staging:9080", &url);
        let (placeholder, values) = match ["DEPLOYMENT", "SUBSCRIPTION"].into_iter().find(|name| command.contains(name))
        {
            Some(name) => (name, ids(&staging, &format!("{}s", name.to_lowercase())).await),
            None => ("SCHEDULE", vec!["unwanted".to_owned()]),
        };
        assert!(!values.is_empty(), "{command}");
        for value in values {
            run(&staging, &command.replace(placeholder, &value)).await;
        }
        if command.contains("backup restore") {
            // Gives the paused cluster a reason to call the pinned deployment, and a restart.
            staging.wait_until_serving().await;
            let approval = format!("{}/restate/awakeables/{}/resolve", staging.ingress(0), live_shop.steps()[0]);
            staging.api().post(&approval, &json!("yes")).await.expect_status(202);
            staging.kill_and_restart(0).await;
            staging.wait_until_serving().await;
            staging.operator("snapshots create").await;
        }
    }

    staging.attach(0, &order).await.expect_status(200);
    until("the schedule runs", async || shop.steps().iter().filter(|step| *step == "tick").count() > 2).await;
    assert_eq!(Vec::from_iter(shop.steps().into_iter().filter(|step| step != "tick")), ["charge"]);
    assert!(staging.operator("access token list").await.is_empty());
    observe::healthy(&staging).await;
    assert_eq!(connections(), connections_before);
    assert!(contents(&place.path().join("production")) == files_before);
}
