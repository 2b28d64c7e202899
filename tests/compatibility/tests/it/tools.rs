//! The current `abide` and `abidectl` work with the servers of the last two releases, as they must during an upgrade.

use abide_test_cluster::{Cluster, Options};
use abide_test_compatibility::{Draws, Programs, Release, interface};
use http::Method;
use serde_json::{Value, json};

/// The commands of the tour that need a feature of 0.7.0.
const NEW_IN_0_7: [&str; 7] = [
    "abide services register http://services.invalid --request-limit 1h",
    "abide services register http://services.invalid --force --code-version Work=2",
    "abide services versions",
    "abide deployments prune --dry-run",
    "abide deployments prune",
    "abide invocations list --status held",
    "abide invocations kill {stuck} --as-failure",
];

#[tokio::test(flavor = "multi_thread")]
async fn the_tools_work_with_servers_of_release_0_6() {
    check_tour(Release::V0_6, &NEW_IN_0_7).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tools_work_with_servers_of_release_0_7() {
    check_tour(Release::V0_7, &[]).await;
}

/// Only the commands that need a newer server may fail, and they must say so.
async fn check_tour(commit: &str, too_new: &[&str]) {
    let failed = interface::commands_that_fail_at(commit).await;
    let lines: Vec<&str> = failed.iter().map(|command| command.line.as_str()).collect();
    assert_eq!(lines, too_new, "{failed:#?}");
    for command in &failed {
        assert!(command.error.contains("upgrade"), "{command:#?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_registration_keeps_headers_and_labels_at_release_0_6() {
    check_forced_registration(Release::V0_6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_registration_keeps_headers_and_labels_at_release_0_7() {
    check_forced_registration(Release::V0_7).await;
}

async fn check_forced_registration(commit: &str) {
    let programs = Programs::with_server_of(commit);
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
