//! The query of the recipe for KEDA, in a real Prometheus.

use std::fs;
use std::iter::repeat_n;
use std::process::Command;

use abide_test_cluster::{Process, free_port};

use super::*;

const RECIPE: &str = include_str!("../../../../../deploy/keda/scaled-object.yaml");

pub(super) fn start_prometheus(cluster: &Cluster, address: &str, rule_files: &[&str]) -> Process {
    let targets = Vec::from_iter((0..3).map(|node| cluster.node_address(node)));
    let config = json!({
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": rule_files,
        "scrape_configs": [{"job_name": "abide", "static_configs": [{"targets": targets}]}],
    });
    let folder = cluster.folder();
    fs::write(folder.join("prometheus.yml"), config.to_string()).unwrap();
    let mut command = Command::new("prometheus");
    command.current_dir(folder).args([
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=prometheus",
        &format!("--web.listen-address={address}"),
    ]);
    Process::start("Prometheus", &mut command, &folder.join("prometheus.log")).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_recipe_counts_what_needs_a_service_while_leaders_move() {
    let mut world = World::start(2, "").await;
    let address = format!("127.0.0.1:{}", free_port());
    let _prometheus = start_prometheus(&world.cluster, &address, &[]);
    let recipe = RECIPE.lines().find_map(|line| line.trim().strip_prefix("query: "));
    let recipe = recipe.unwrap().replace("Orders", "Job");
    // KEDA needs exactly one value.
    let returns = async |query: &str, expected: Option<usize>| {
        let url = format!("http://{address}/api/v1/query");
        let url = reqwest::Url::parse_with_params(&url, [("query", query)]).unwrap();
        eventually(&format!("{query} is {expected:?}"), async || {
            let answer = Api::default().json(Method::GET, url.as_str(), &Value::Null).await;
            let result = &answer.map_err(|error| error.to_string())?.json()["data"]["result"];
            let is_right = result[0]["value"][1] == json!(expected.map(|number| number.to_string()));
            require(is_right && result.is_array() && result[1].is_null(), result)
        })
        .await;
    };
    let shows = async |query: &str, expected: usize| returns(query, Some(expected)).await;
    shows(&recipe, 0).await;

    // Neither a paused tenant, a delay nor another service needs an instance.
    world.rule("paused", json!({"paused": true})).await;
    let job = Target::new("Job/h0");
    let input = work("any", "hold");
    let paused = repeat_n(Target::scoped("paused", "Job/h0"), 20);
    world.send_all(paused, "", &input).await;
    world.send(&job, "?delay=1h", &input).await;
    world.send(&Target::new("Calm/work"), "", &work("any", "fail")).await;
    // A scope has one partition, so most of these wait on disk.
    let spread = (0..100).map(|number| Target::scoped(format!("tenant{number}"), "Job/h0"));
    let busy = repeat_n(Target::scoped("busy", "Job/h1"), 400);
    world.send_all(busy.chain(spread), "", &input).await;
    shows(&recipe, 500).await;
    let ready = r#"sum(abide_service_backlog{service="Job",state="ready"})"#;
    shows(ready, 500 - 3 * 2).await;
    world.cluster.kill(2);
    shows(ready, 500 - 2 * 2).await;
    world.cluster.start_node(2);
    shows(ready, 500 - 3 * 2).await;
    shows(&recipe, 500).await;

    // The deployment has no instance.
    drop(world.services);
    shows(r#"sum(abide_service_backlog{service="Job",state="retrying"})"#, 500).await;
    shows(&recipe, 500).await;

    // Prometheus has lost its targets. With 0, KEDA would remove all pods.
    (0..3).for_each(|node| world.cluster.kill(node));
    returns(&recipe, None).await;
}
