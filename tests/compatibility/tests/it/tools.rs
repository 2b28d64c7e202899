//! The tools and the servers of this checkout and of the last release work together, as they must during an upgrade.

use abide_test_cluster::{Cluster, Options, versions};
use abide_test_compatibility::{Draws, Programs, Release, interface};
use http::Method;
use serde_json::{Value, json};

/// The commands of the tour that need a feature which the last release lacks.
const TOO_NEW: [&str; 0] = [];

/// Only the commands that need a newer server may fail, and they must say so.
#[tokio::test(flavor = "multi_thread")]
async fn the_tools_work_with_servers_of_the_last_release() {
    let failed = interface::commands_that_fail_at_the_last_release().await;
    let lines: Vec<&str> = failed.iter().map(|command| command.line.as_str()).collect();
    assert_eq!(lines, TOO_NEW, "{failed:#?}");
    for command in &failed {
        assert!(command.error.contains("upgrade"), "{command:#?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_registration_keeps_headers_and_labels_at_the_last_release() {
    let programs = Programs::with_released_server();
    let mut cluster = Cluster::prepare(1, Options::small());
    cluster.set_program(0, programs.path("abide-server"));
    cluster.start_nodes().await;
    Draws::register(&cluster).await;
    let listed = cluster.ask(0, Method::GET, "/deployments", &Value::Null).await.expect_success();
    let uri = listed["deployments"][0]["uri"].as_str().expect("a URI");
    let headers = json!({ "x-api-key": "secret" });
    let labels = json!({ "team": "shop" });
    let body = json!({ "uri": uri, "force": true, "additional_headers": headers, "metadata": labels });
    cluster.ask(0, Method::POST, "/deployments", &body).await.expect_success();
    let revision = async || {
        let service = cluster.ask(0, Method::GET, "/services/Dice", &Value::Null).await.expect_success();
        service["revision"].as_u64().expect("a revision")
    };
    let before = revision().await;
    let register = async |uri: &str| {
        let output = programs.run(Some(&cluster), "abide", &["services", "register", uri, "--force", "--json"]).await;
        assert!(output.status.success(), "{output:?}");
        let registered: Value = serde_json::from_slice(&output.stdout).expect("a registration");
        let path = format!("/deployments/{}", registered["id"].as_str().expect("an id"));
        cluster.ask(0, Method::GET, &path, &Value::Null).await.expect_success()
    };

    let replaced = register(uri).await;
    assert_eq!(replaced["id"], listed["deployments"][0]["id"]);
    assert_eq!(replaced["additional_headers"], headers);
    assert_eq!(replaced["metadata"], labels);
    assert!(revision().await > before, "the services were discovered again");

    let other = register(&format!("{uri}other")).await;
    assert_ne!(other["id"], replaced["id"]);
    assert_eq!(other.get("additional_headers"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_orphan_at_a_runner_of_the_last_release_keeps_its_version() {
    versions::check_orphan_at_runner(&Release::server(Release::LAST).with_file_name("abide")).await;
}
