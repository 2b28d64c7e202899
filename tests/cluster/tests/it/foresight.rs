//! Status and commands say what a cluster lacks, or soon will.

use std::path::Path;
use std::process::Command;

use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::{Certificates, Cluster, Options, drill};
use http::Method;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_is_finalized_and_encrypts_its_first_secret() {
    let cluster = Cluster::start(1, Options::small()).await;
    drill::register(&cluster).await;
    let headers = json!({"authorization": "Bearer made-up"});
    let schedule =
        json!({"service": "DrillOrders", "handler": "process", "interval": "1h", "headers": headers, "payload": "o"});
    cluster.configure(Method::PUT, "/schedules/sync", &schedule).await;
    let shown = cluster.ask(0, Method::GET, "/schedules/sync", &Value::Null).await.text();
    assert!(shown.contains("(encrypted ") && !shown.contains("made-up"), "{shown}");
    assert_eq!(cluster.operator("upgrade status").await[0]["state"], "finalized");
    assert!(json!(cluster.operator("config get").await).to_string().contains("recorded-snapshots"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_for_a_drain_fails_if_the_node_is_undrained() {
    let cluster = Cluster::start(2, Options::small().with_partitions(1)).await;
    observe::succeeds(&cluster, 0, "partitions placement set 0 --replicas node1 --freeze test --yes").await;
    let undrain = async {
        observe::problem(&cluster, 0, "node-draining").await;
        cluster.operator("nodes undrain node1 --yes").await;
    };
    let (drain, ()) = tokio::join!(cluster.tool(1, "nodes drain node1 --yes --wait"), undrain);
    assert!(drain.code == Some(1) && drain.stderr.contains("the drain was cancelled"), "{drain:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_onto_too_few_nodes_says_what_to_do() {
    let old = Cluster::start(3, Options::small().with_partitions(1)).await;
    drill::register(&old).await;
    drill::add(&old, 0, "kept", 1).await;
    let url = format!("file://{}/backups", old.folder().display());
    old.operator(&["backup", "create", "--to", &url]).await;
    let mut new = Cluster::start(1, Options { unprovisioned: true, ..Options::small() }).await;
    observe::listening(&new.node_address(0)).await;
    let restored = new.tool(0, &["backup", "restore", "--resume", "--yes", "--from", &url]).await;
    let (_, rest) = restored.stderr.split_once("no partition serves until 2 nodes have joined").unwrap();
    let advice = rest.split('`').nth(1).unwrap().strip_prefix("abidectl ").unwrap();
    observe::succeeds(&new, 0, &format!("{advice} --yes")).await;
    new.wait_until_serving().await;
    assert_eq!(drill::count(&new, 0, "kept").await, 1);
    assert_eq!(new.operator("upgrade status").await[0]["state"], "finalized");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tolerance_is_a_metric_and_falls_when_a_node_drops_its_roles() {
    let mut cluster = Cluster::start(3, Options::small().with_partitions(1)).await;
    for (roles, tolerance) in [(None, 1), (Some(r#"["metadata-server"]"#), 0)] {
        if let Some(roles) = roles {
            cluster.operator("partitions placement freeze 0 --reason test --yes").await;
            cluster.terminate(2).await;
            cluster.set_environment(2, vec![("ABIDE_ROLES".to_owned(), roles.to_owned())]);
            cluster.start_node(2);
            observe::problem(&cluster, 0, "role-missing").await;
        }
        eventually("the gauge", async || {
            let text = cluster.api().get(&format!("http://{}/metrics", cluster.node_address(0))).await.text();
            let line =
                text.lines().find(|line| line.starts_with("abide_cluster_tolerance") && line.contains("\"nodes\""));
            require(line.is_some_and(|line| line.ends_with(&format!(" {tolerance}"))), line)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_are_announced_before_they_expire() {
    let mut cluster = Cluster::prepare(1, Options::small());
    let certificates = Certificates::create(&cluster).await;
    let folder = certificates.folder();
    std::fs::remove_dir_all(folder).unwrap();
    let address = cluster.node_address(0);
    let days_ago = |days: u32, arguments: &str| {
        let mut past = Command::new("faketime");
        past.args(["-f", &format!("-{days}d")]).arg(abide_test_cluster::beside_the_test("abidectl"));
        past.args(["--address", &address]).args(arguments.split(' ')).current_dir(Path::new(folder).parent().unwrap());
        assert!(past.status().unwrap().success(), "{arguments}");
    };
    days_ago(3640, "access ca init --cluster-name test --dir certificates");
    days_ago(350, "access ca issue node1 --host 127.0.0.1 --dir certificates");
    cluster.set_environment(0, certificates.variables("node1", "required"));
    cluster.start_node(0);
    observe::succeeds(&cluster, 0, &["--certificates", folder, "health"]).await;
    days_ago(19, "--certificates certificates access token create ci --grant viewer --days 20");
    eventually("status announces all four", async || {
        let status = cluster.tool(0, &["--certificates", folder, "status"]).await;
        let announced = ["certificate of N1 (node1)", "authority of N1 (node1)", "operator.pem", "token \"ci\""];
        require(announced.iter().all(|name| status.stdout.contains(&format!("{name} is valid only until"))), status)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_directory_does_not_start_beside_its_original() {
    let mut cluster = Cluster::start(3, Options::small().with_partitions(1)).await;
    cluster.kill(2);
    let copied =
        Command::new("sh").args(["-ec", "mkdir copy; cp -a data/node3 copy"]).current_dir(cluster.folder()).status();
    assert!(copied.unwrap().success());
    cluster.start_node(2);
    cluster.wait_until_serving().await;
    let copy = cluster.prepare_node();
    // The copy knows only another node, which tells it where to look.
    let addresses = format!("[\"http://{}\"]", cluster.node_address(0));
    let variables = [
        ("BASE_DIR", "copy"),
        ("NODE_NAME", "node3"),
        ("METADATA_CLIENT__ADDRESSES", &addresses),
        ("ACCEPT_NEW_ADDRESS", "true"),
    ];
    cluster.set_environment(copy, variables.map(|(name, value)| (format!("ABIDE_{name}"), value.to_owned())).into());
    cluster.start_node(copy);
    observe::exit(&mut cluster, copy).await;
    observe::logged(&cluster, copy, &format!("'node3' already runs at {}", cluster.node_address(2))).await;
    observe::logged(&cluster, 2, "a second process tried to start as this node").await;
    let problem = observe::problem(&cluster, 0, "node-duplicate").await;
    assert!(problem["message"].as_str().unwrap().contains("/copy/node3 on "), "{problem}");
    observe::succeeds(&cluster, 0, "status").await;
    assert!((0..3).all(|node| cluster.is_running(node)));
}
