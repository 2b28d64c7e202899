//! Connections and outputs that stay open for months.

use std::process::Command;

use abide_test_cluster::{Cluster, Language, Options, Process, Services, observe};
use serde_json::json;

const DROPPED: &str = "abide_log_messages_dropped_total";

#[tokio::test(flavor = "multi_thread")]
async fn a_node_serves_and_stops_while_its_log_collector_is_stalled() {
    let mut cluster = Cluster::prepare(1, Options::small());
    let mut collector = collect_output(&mut cluster);
    // Each call logs its frames, so a few calls fill the queue.
    cluster.set_environment(0, vec![("RUST_LOG".to_owned(), "info,h2=trace".to_owned())]);
    cluster.start_nodes().await;
    let services = Services::start(Language::Rust).await;
    cluster.register(&services.uri()).await;

    collector.signal("STOP");
    call_until_messages_are_dropped(&cluster).await;
    cluster.register(&services.uri()).await;
    let audited = ["sql", "select action from sys_audit where action like '%/deployments%'"];
    observe::rows(&cluster, &audited, |registrations| registrations.len() == 2).await;

    collector.signal("CONT");
    collector.wait_for_line("a warning", |line| line.contains("dropped log messages").then_some(())).await;

    collector.signal("STOP");
    call_until_messages_are_dropped(&cluster).await;
    // This signal prints the configuration, which is not a message of the log.
    let node = cluster.id(0).unwrap().to_string();
    assert!(Command::new("kill").args(["-s", "USR1", &node]).status().unwrap().success());
    call_until_messages_are_dropped(&cluster).await;
    cluster.assert_running();
    cluster.terminate(0).await;
}

/// Sends stdout and stderr of the first node through a pipe to the returned process.
fn collect_output(cluster: &mut Cluster) -> Process {
    let pipe = cluster.folder().join("output");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    cluster.set_wrapper(0, &["sh", "-c", r#"exec "$@" >output 2>&1"#, "collected"]);
    let log = cluster.folder().join("collector.log");
    Process::start("collector", Command::new("cat").arg(&pipe), &log).unwrap()
}

async fn call_until_messages_are_dropped(cluster: &Cluster) {
    let before = observe::metric(cluster, 0, DROPPED).await;
    observe::until("messages are dropped", async || {
        for number in 0..20 {
            let text = json!(number.to_string());
            assert_eq!(cluster.call(0, "RustBasics/echo", &text).await.expect_success(), text);
        }
        observe::metric(cluster, 0, DROPPED).await > before
    })
    .await;
}
