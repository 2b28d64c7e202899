//! `cluster.sh` does not start a cluster that lacks data, or a second one.

use std::path::Path;

use abide_test_deploy::{Command, Session};

/// Runs commands, each with its exit code and a line of its output.
async fn run(steps: &[(&str, i32, &str)]) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let session = Session::new(&root).unwrap();
    for (line, (text, exits, output)) in steps.iter().enumerate() {
        let command = Command {
            line,
            text: (*text).to_owned(),
            output: output.lines().map(str::to_owned).collect(),
            exits: *exits,
        };
        if let Err(problem) = session.run(&command).await {
            panic!("{text}\n{problem}");
        }
    }
}

#[tokio::test]
async fn a_cluster_shrinks_only_after_a_drain() {
    let hint = "... nodes drain node4 node5 --wait";
    run(&[
        ("export ABIDECTL_ADDRESS=http://127.0.0.1:9090", 0, ""),
        ("./cluster.sh start 5", 0, ""),
        ("abidectl status", 0, "5 of 5 nodes alive, 24 of 24 ..."),
        ("./cluster.sh start 3", 1, hint),
        ("./cluster.sh stop", 0, ""),
        ("./cluster.sh start 3", 1, hint),
        ("./cluster.sh start", 0, "node5 ... serving ..."),
        ("abidectl nodes drain node4 node5 --wait --yes", 0, ""),
        ("abidectl nodes remove node5 --yes", 0, ""),
        ("./cluster.sh stop", 0, ""),
        ("./cluster.sh start 3", 0, ""),
        ("abidectl nodes remove node4 --yes", 0, ""),
        ("abidectl status", 0, "3 of 3 nodes alive, 24 of 24 ..."),
    ])
    .await;
}

#[tokio::test]
async fn options_have_any_order_and_a_pid_file_has_only_the_pid() {
    run(&[
        ("./cluster.sh start 1 --secure", 0, "node1 ... serving https:..."),
        ("abide --admin https://127.0.0.1:9070 services", 1, "hint: set `--cacert` ..."),
        (
            "abide --admin https://127.0.0.1:9070 --cacert .cluster/certificates/ca.pem --token \"Bearer $(cat .cluster/admin-token)\" services",
            0,
            "there are no services yet; ...",
        ),
        ("wc -w <.cluster/pids/node1.pid", 0, "1"),
    ])
    .await;
}

#[tokio::test]
async fn a_wiped_first_node_forms_no_second_cluster() {
    let provisions = "grep auto-provision .cluster/config/node1.toml";
    run(&[
        ("./cluster.sh start 3", 0, ""),
        (provisions, 0, "auto-provision = true"),
        ("./cluster.sh stop", 0, ""),
        ("./cluster.sh wipe node1 --yes", 0, ""),
        ("./cluster.sh start", 1, "... 'node1' belongs to N1, ..."),
        (provisions, 0, "auto-provision = false"),
    ])
    .await;
}
