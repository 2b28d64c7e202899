//! Clones and restores of a cluster never harm the original, and say which is which.

use std::fs;
use std::process::Command;

use abide_test_cluster::drill::{self, add};
use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::under_load::UnderLoad;
use abide_test_cluster::{Cluster, Options};

/// A stopped cluster with copies of the first `count` directories of a stopped `original`. It lists only its own nodes.
fn clone_of(original: &Cluster, count: usize) -> Cluster {
    let clone = Cluster::prepare(count, Options::small());
    fs::create_dir(clone.folder().join("data")).unwrap();
    for node in 0..count {
        let copied = Command::new("cp").arg("-a").arg(original.data(node)).arg(clone.data(node)).status();
        assert!(copied.unwrap().success());
    }
    clone
}

fn start_all(cluster: &mut Cluster) {
    (0..cluster.len()).for_each(|node| cluster.start_node(node));
}

fn kill_all(cluster: &mut Cluster) {
    (0..cluster.len()).for_each(|node| cluster.kill(node));
}

/// Waits until `command` fails at a node with an error that contains `text`.
async fn refuses(cluster: &Cluster, node: usize, command: &str, text: &str) {
    eventually(text, async || {
        let said = cluster.tool(node, command).await;
        require(!said.is_success() && said.stderr.contains(text), said)
    })
    .await;
}

/// Recovers the clone of one directory as a cluster of one node.
async fn recover_alone(clone: &mut Cluster) {
    clone.start_node(0);
    refuses(clone, 0, "status", "last ran at").await;
    let accept_one_copy = async |clone: &mut Cluster| {
        observe::succeeds(clone, 0, "config set --replication 1 --yes").await;
    };
    let recovered = clone.recover_with_too_few_nodes(0, accept_one_copy).await;
    assert!(recovered.is_success(), "{recovered:?}");
}

async fn expect_other_cluster(cluster: &Cluster, message: &str, address: &str) {
    let problem = observe::problem(cluster, 0, "two-clusters").await;
    let shown = problem["message"].as_str().unwrap();
    assert!(shown.starts_with(message) && shown.contains(address), "{problem}");
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_serve_checked_calls_while_copies_boot_and_stop_beside_them() {
    let mut production = Cluster::start(3, Options::small()).await;
    observe::healthy(&production).await;
    let backups = format!("file://{}", production.folder().join("backups").display());
    production.operator(&["backup", "create", "--to", &backups]).await;
    kill_all(&mut production);
    let [mut recovered, mut majority, mut whole, mut moved] = [1, 2, 3, 3].map(|count| clone_of(&production, count));
    recover_alone(&mut recovered).await;
    start_all(&mut moved);
    for node in 0..3 {
        refuses(&moved, node, "status", "last ran at").await;
    }
    let confirmed = moved.recover(0, &[], async |_| {}).await;
    assert!(confirmed.is_success() && confirmed.stderr.contains("node3 has last run at"), "{confirmed:?}");
    moved.wait_until_serving().await;
    start_all(&mut majority);
    refuses(&majority, 0, "status", &production.node_address(0)).await;

    // Production boots beside them, and the others boot beside production.
    let mut load = UnderLoad::of(production).await;
    let mut restored = Cluster::prepare(1, Options { unprovisioned: true, ..Options::small() });
    restored.start_node(0);
    observe::succeeds(
        &restored,
        0,
        &["backup", "restore", "--from", &backups, "--replication", "1", "--resume", "--yes"],
    )
    .await;
    for round in 0..3 {
        start_all(&mut whole);
        for node in 0..3 {
            let original = format!("a copy of the node at {}", load.cluster.node_address(node));
            refuses(&whole, node, "status", "last ran at").await;
            refuses(&whole, node, "nodes confirm-move", &original).await;
            refuses(&whole, node, "recover --dry-run", &original).await;
        }
        expect_other_cluster(&load.cluster, "this cluster is the original", &recovered.node_address(0)).await;
        expect_other_cluster(&recovered, "this cluster was recovered", &load.cluster.node_address(1)).await;
        load.kill_and_restart("a node of production restarts", &[round]).await;
        refuses(&whole, round, "status", "last ran at").await;
        kill_all(&mut whole);
        for copy in [&mut recovered, &mut majority, &mut moved, &mut restored] {
            kill_all(copy);
            start_all(copy);
        }
        load.wait_for_progress("beside the copies").await;
    }
    for node in 0..3 {
        let entries = fs::read_dir(whole.data(node)).unwrap().map(|entry| entry.unwrap().file_name());
        assert!(!entries.into_iter().any(|name| name.to_string_lossy().starts_with("outdated")));
    }

    // The advice for a copy ends the problem.
    kill_all(&mut recovered);
    observe::healthy(&load.cluster).await;
    load.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_a_single_node_serves_only_after_its_move_is_confirmed() {
    let mut original = Cluster::start(1, Options::small()).await;
    drill::register(&original).await;
    assert_eq!(add(&original, 0, "a", 1).await, 1);
    original.terminate(0).await;
    let mut copy = clone_of(&original, 1);
    original.start_nodes().await;
    copy.start_node(0);
    let advice = format!("`abidectl --address {} nodes confirm-move`", copy.node_address(0));
    refuses(&copy, 0, "status", &advice).await;
    refuses(&copy, 0, "nodes confirm-move", "a copy of the node at").await;
    assert!(!observe::is_ready(&copy, 0).await);

    original.kill(0);
    observe::succeeds(&copy, 0, "nodes confirm-move").await;
    copy.wait_until_serving().await;
    copy.kill_and_restart(0).await;
    assert_eq!(add(&copy, 0, "a", 2).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clone_does_not_replace_its_stopped_original() {
    let mut cluster = Cluster::start(3, Options::small()).await;
    observe::healthy(&cluster).await;
    cluster.kill(2);
    let copied =
        Command::new("sh").args(["-ec", "mkdir copy; cp -a data/node3 copy"]).current_dir(cluster.folder()).status();
    assert!(copied.unwrap().success());
    let clone = cluster.prepare_node();
    let variables = [("ABIDE_BASE_DIR", "copy"), ("ABIDE_NODE_NAME", "node3")];
    cluster.set_environment(clone, variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
    cluster.start_node(clone);
    refuses(&cluster, clone, "status", &format!("last ran at {}", cluster.node_address(2))).await;

    cluster.start_node(2);
    cluster.wait_until_node_serves(2).await;
    let members = cluster.operator("nodes list").await;
    let third = members.iter().find(|member| member["name"] == "node3").unwrap();
    assert_eq!(third["address"], cluster.node_address(2));
    assert!(!observe::is_ready(&cluster, clone).await);
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn old_nodes_wait_beside_a_restored_cluster_and_join_it_without_their_data() {
    let mut cluster = Cluster::start(3, Options::small()).await;
    drill::register(&cluster).await;
    assert_eq!(add(&cluster, 0, "a", 1).await, 1);
    let backups = format!("file://{}", cluster.folder().join("backups").display());
    cluster.operator(&["backup", "create", "--to", &backups]).await;
    kill_all(&mut cluster);
    cluster.wipe(0);
    cluster.set_environment(0, vec![("ABIDE_AUTO_PROVISION".into(), "false".into())]);
    cluster.start_node(0);
    observe::succeeds(
        &cluster,
        0,
        &["backup", "restore", "--from", &backups, "--replication", "1", "--resume", "--yes"],
    )
    .await;
    cluster.wait_until_node_serves(0).await;
    assert_eq!(add(&cluster, 0, "a", 2).await, 2);

    (1..3).for_each(|node| cluster.start_node(node));
    for node in 1..3 {
        refuses(&cluster, node, "status", &format!("has replaced its node at {}", cluster.node_address(0))).await;
        assert_eq!(observe::probe(&format!("{}/restate/health", cluster.ingress(node))).await, None);
    }
    expect_other_cluster(&cluster, "this cluster was restored", "the original cluster still answers").await;
    assert!(observe::is_ready(&cluster, 0).await);
    assert_eq!(add(&cluster, 0, "a", 3).await, 3);

    for node in 1..3 {
        cluster.kill(node);
        cluster.wipe(node);
    }
    (1..3).for_each(|node| cluster.start_node(node));
    cluster.wait_until_serving().await;
    observe::healthy(&cluster).await;
    assert_eq!(add(&cluster, 2, "a", 4).await, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_the_copied_address_of_its_seed_creates_no_cluster() {
    let first = Cluster::start(1, Options::small()).await;
    let seed = format!("http://{}", first.node_address(0));
    let mut second = Cluster::prepare(1, Options::small());
    second.rename(0, "node2");
    let copied =
        [("ABIDE_ADVERTISED_ADDRESS", seed.clone()), ("ABIDE_METADATA_CLIENT__ADDRESSES", format!("[\"{seed}\"]"))];
    second.set_environment(0, copied.map(|(name, value)| (name.to_owned(), value)).into());
    second.start_node(0);
    observe::exit(&mut second, 0).await;
    assert!(second.output(0).contains("invalid `advertised-address`"), "{}", second.output(0));
    assert_eq!(first.operator("nodes list").await.len(), 1);
}
