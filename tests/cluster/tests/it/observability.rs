//! Health, status, logs and metrics of three nodes, and the metrics in the documentation, dashboards and alert rules.

#![allow(clippy::too_many_lines, reason = "tests")]

use abide_test_cluster::observe::{self, eventually};
use abide_test_cluster::{Cluster, Language, Options, Services};
use http::Method;
use serde_json::{Value, json};

use crate::metrics::{Exposition, Page, expressions};

async fn health(cluster: &Cluster, node: usize, path: &str) -> (u16, Value) {
    let url = format!("http://{}/health{path}", cluster.node_address(node));
    let answer = cluster.api().get(&url).await;
    (answer.status.as_u16(), answer.json())
}

async fn exposed(cluster: &Cluster, node: usize) -> Exposition {
    let url = format!("http://{}/metrics", cluster.node_address(node));
    Exposition::parse(&cluster.api().get(&url).await.text())
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_are_documented_and_expressions_use_only_existing_ones() {
    let services = Services::start(Language::Rust).await;
    let mut cluster = Cluster::start(3, Options::small()).await;
    cluster.register(&services.uri()).await;
    let sql = "select name from sys_service where ty = 'virtual_object'";
    let object = cluster.tool(0, &["sql", "--json", sql]).await.json()[0]["name"].clone();
    let object = object.as_str().unwrap();
    for key in 0..30 {
        let target = format!("{object}/k{key}/add");
        // A registration reaches other nodes a moment later.
        let call = async || cluster.call(key % 3, &target, &json!(1)).await.success();
        eventually("the node knows the service", call).await;
    }
    let page = Page::read();
    for node in 0..3 {
        let exposition = exposed(&cluster, node).await;
        let problems = exposition.compare(&page);
        assert!(problems.is_empty(), "node {node}:\n{}", problems.join("\n"));
    }

    let found = expressions();
    assert!(found.len() > 100, "{} expressions", found.len());
    for (place, expression) in &found {
        let problems = crate::metrics::check(expression, &page);
        assert!(problems.is_empty(), "{place}: {expression}\n{}", problems.join("\n"));
    }
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn status_reports_problems_and_probes_distinguish_live_from_ready() {
    let mut cluster = Cluster::start(3, Options::small()).await;
    let object = &observe::rows(&cluster, "status", |_| true).await[0];
    assert_eq!((&object["status"], &object["nodes_alive"]), (&json!("healthy"), &json!(3)));
    for node in 0..3 {
        assert_eq!(health(&cluster, node, "/live").await, (200, json!({ "live": true })));
        assert_eq!(health(&cluster, node, "/ready").await, (200, json!({ "ready": true })));
        let (code, report) = health(&cluster, node, "").await;
        assert_eq!((code, &report["status"], &report["ready"]), (200, &json!("Alive"), &json!(true)));
        // The ingress port offers the same, for clients that reach no other port.
        let at_ingress = async |path: &str| {
            let url = format!("{}{path}", cluster.ingress(node));
            cluster.api().get(&url).await.expect_success()
        };
        assert_eq!(at_ingress("/health").await, json!({ "ready": true }));
        let stats = at_ingress("/api/v1/cluster/stats").await;
        assert_eq!(stats["nodes_total"], json!(3), "{stats}");
    }
    let page = cluster.tool(1, "status").await;
    assert!(page.stdout.starts_with("cluster test is healthy\n"), "{page:?}");

    cluster.kill(2);
    let problem = observe::problem(&cluster, 0, "node-dead").await;
    let degraded = cluster.tool(0, "status --json").await;
    assert!(degraded.code == Some(1) && degraded.stdout.contains("node-dead"), "{degraded:?}");
    let message = problem["message"].as_str().unwrap();
    assert!(message.contains("(node3) is dead: "), "{message}");
    let found = observe::shown(&cluster, "/api/v1/cluster/stats", |stats| {
        stats["status"] == "degraded" && stats["partitions_active"] == stats["partitions_total"]
    })
    .await;
    assert_eq!((&found["nodes_total"], &found["nodes_alive"]), (&json!(3), &json!(2)));
    for member in found["members"].as_array().unwrap() {
        let expected = if member["name"] == "node3" { "dead" } else { "alive" };
        assert_eq!(member["status"], expected, "{member}");
    }
    assert_eq!(found["leader_name"].as_str().map(|name| &name[..4]), Some("node"));

    // A single node waits for a majority: it is live but not ready.
    cluster.kill(0);
    cluster.kill(1);
    cluster.start_node(1);
    observe::listening(&cluster.node_address(1)).await;
    assert_eq!(health(&cluster, 1, "/live").await.0, 200);
    let (code, body) = health(&cluster, 1, "/ready").await;
    assert_eq!((code, &body["ready"]), (503, &json!(false)));
    assert!(body["reason"].as_str().unwrap().contains("majority"), "{body}");
    let (code, report) = health(&cluster, 1, "").await;
    assert_eq!((code, &report["ready"]), (200, &json!(false)));
    let alone = cluster.tool(1, "status").await;
    assert_eq!(alone.code, Some(1), "{alone:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_activity_and_log_filters_work_from_any_node() {
    let options = Options::small().with_config("log-format = \"json\"\nlog-filter = \"warn,abide=info\"");
    let mut cluster = Cluster::start(3, options).await;
    let sql = "select name, has_worker_role from nodes order by name";
    let table = cluster.tool(1, &["sql", sql]).await;
    assert_eq!(
        (table.code, table.stdout.as_str()),
        (Some(0), "name   has_worker_role\nnode1  true\nnode2  true\nnode3  true\n"),
    );
    let rows = cluster.tool(2, &["sql", "--json", sql]).await;
    assert_eq!(rows.json()[1], json!({ "name": "node2", "has_worker_role": true }));
    let wrong = cluster.tool(0, &["sql", "drop table nodes"]).await;
    assert_eq!((wrong.code, wrong.stdout.as_str()), (Some(1), ""), "{wrong:?}");
    assert!(wrong.stderr.contains("error:"), "{wrong:?}");

    let top = cluster.tool(0, "top --once --interval 200 --json").await;
    assert_eq!(top.json().len(), 3, "{top:?}");
    for row in top.json() {
        assert!(row["invocations_per_second"].is_number(), "{row}");
        assert!(row["resident_bytes"].as_u64().unwrap() > 1 << 20, "{row}");
    }

    let filters = async |cluster: &Cluster, arguments: &[&str]| {
        let arguments = [&["log-filter", "--json"], arguments].concat();
        let output = cluster.tool(0, &arguments).await;
        let filters = output.json().into_iter().map(|row| row["filter"].as_str().unwrap().to_owned());
        (output.code, filters.collect::<Vec<_>>())
    };
    let before = "warn,abide=info";
    let wanted = "warn,abide=info,abide_node=debug";
    assert_eq!(filters(&cluster, &[]).await, (Some(0), vec![before.to_owned(); 3]));
    let set = filters(&cluster, &["set", wanted, "--node", "N2"]).await;
    assert_eq!(set, (Some(0), vec![wanted.to_owned()]));
    // Listed by name, and any of the nodes can be N2.
    let mut all = filters(&cluster, &[]).await.1;
    all.sort();
    assert_eq!(all, [before, before, wanted]);
    let refused = cluster.tool(0, "log-filter set abide=loud --node 2").await;
    assert_eq!(refused.code, Some(1), "{refused:?}");
    assert!(refused.stdout.contains("invalid log filter"), "{refused:?}");
    assert_eq!(filters(&cluster, &["reset"]).await, (Some(0), vec![before.to_owned(); 3]));

    let url = format!("{}/api/v1/log-filter", cluster.admin(2));
    let put = async |filter: &str| {
        let body = json!({ "filter": filter });
        cluster.api().json(Method::PUT, &url, &body).await.unwrap()
    };
    let changed = put("info").await.expect_success();
    assert_eq!(changed, json!({ "filter": "info", "configured": before }));
    put("a=b=c").await.expect_status(400);
    assert_eq!(cluster.api().get(&url).await.expect_success()["filter"], "info");
    // Every log line names its node.
    let output = cluster.output(2);
    let mut changes = output.lines().filter(|line| line.contains("log filter changed"));
    let change: Value = serde_json::from_str(changes.next_back().unwrap()).unwrap();
    assert_eq!((&change["cluster_name"], &change["node_name"]), (&json!("test"), &json!("node3")));
    assert_eq!((&change["now"], &change["level"]), (&json!("info"), &json!("INFO")));
    cluster.assert_running();
}

/// Nothing can listen at port 0, so each URL causes errors.
#[tokio::test(flavor = "multi_thread")]
async fn no_output_has_the_credentials_of_a_url() {
    const URL: &str = "http://ada:hunter2@127.0.0.1:0";
    const MASKED: &str = "http://***@127.0.0.1:0";
    let config = format!(
        r#"
        tracing-endpoint = "otlp+{URL}/v1/traces?key=hunter2"
        worker.invoker.http-proxy = "ada:hunter2@127.0.0.1:0"
        worker.snapshots.aws-endpoint-url = "{URL}"
        worker.snapshots.aws-allow-http = true
        worker.snapshots.aws-region = "test"
        worker.snapshots.aws-access-key-id = "test"
        worker.snapshots.aws-secret-access-key = "test"
        worker.snapshots.object-store-retry-policy.max-attempts = 1
        "#
    );
    let mut cluster = Cluster::prepare(1, Options::small().with_config(config));
    cluster.set_environment(0, vec![("RUST_LOG".to_owned(), "info".to_owned())]);
    cluster.start_nodes().await;
    let check = |what: &str, output: &str| {
        assert!(output.contains("***@127.0.0.1:0") && !output.contains("hunter2"), "{what}: {output}");
    };

    let deployment = json!({ "uri": format!("{URL}/?code=hunter2") });
    check("a registration", &cluster.ask(0, Method::POST, "/deployments", &deployment).await.text());
    check("the table `config`", &json!(cluster.query(0, "select * from config").await).to_string());
    check("a backup", &cluster.tool(0, "backup list --at s3://bucket/backups").await.stderr);
    check("a destination", &cluster.tool(0, "backup list --at s3://ada:a/hunter2@127.0.0.1:0").await.stderr);
    for (program, arguments) in [
        ("abide", format!("services list --admin {URL}")),
        ("abide", format!("services list {URL}")),
        ("abidectl", format!("status --address {URL}/path")),
        ("abide-server", format!("--bind-address {URL}")),
        ("abide-server", format!("--dump-config --advertised-address {URL}/path")),
    ] {
        let mut command = tokio::process::Command::new(abide_test_cluster::beside_the_test(program));
        let output = command.args(arguments.split(' ')).output().await.unwrap();
        check(&arguments, &String::from_utf8_lossy(&output.stderr));
    }
    let mut help = tokio::process::Command::new(abide_test_cluster::beside_the_test("abide"));
    let help = help.arg("--help").env("ABIDE_ADMIN_URL", URL).output().await.unwrap();
    let help = String::from_utf8_lossy(&help.stdout);
    assert!(help.contains("ABIDE_ADMIN_URL") && !help.contains("hunter2"), "{help}");

    observe::logged(&cluster, 0, &format!("otlp+{MASKED}/v1/traces?***")).await;
    observe::logged(&cluster, 0, &format!("the endpoint {MASKED}/?*** cannot be reached")).await;
    check("the log", &cluster.output(0));
}
