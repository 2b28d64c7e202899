//! What the status advises and what clients get while nodes are dead.

use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::{Cluster, Language, Options, Services};
use serde_json::json;

async fn start() -> Cluster {
    let options = Options::default().with_partitions(1);
    let cluster = Cluster::start(3, options).await;
    observe::healthy(&cluster).await;
    cluster
}

/// The arguments of the commands that the status at `node` advises for a problem.
async fn advised(cluster: &Cluster, node: usize, code: &str) -> Vec<String> {
    let advice = super::text(&observe::problem(cluster, node, code).await["advice"]);
    let commands = advice.split('`').filter_map(|part| part.strip_prefix("abidectl "));
    commands.map(str::to_owned).collect()
}

/// Runs the advice for a problem, which has to remove the third node.
async fn remove_as_advised(cluster: &Cluster, code: &str) {
    let commands = eventually("the advice has commands", async || {
        let commands = advised(cluster, 0, code).await;
        require(commands.iter().any(|command| command.contains("remove")), code).map(|()| commands)
    });
    for command in commands.await {
        let arguments: Vec<_> = command.split(' ').chain(["--yes"]).collect();
        let output = cluster.tool(0, &arguments).await;
        assert_eq!(output.code, Some(0), "{command}: {}", output.stderr);
    }
    observe::rows(cluster, "nodes list", |rows| rows.len() == 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_node_is_removed_as_advised() {
    let mut cluster = start().await;
    cluster.kill(2);
    let gaps = ["sql", "select result from sys_audit where kind = 'gap'"];
    assert_eq!(cluster.operator(&gaps).await.len(), 1);
    remove_as_advised(&cluster, "node-dead").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_advertises_the_address_of_another_one_is_corrected_as_advised() {
    let mut cluster = start().await;
    cluster.terminate(2).await;
    let accepted = ("ABIDE_ACCEPT_NEW_ADDRESS".to_owned(), "true".to_owned());
    cluster.set_environment(2, vec![("ABIDE_ADVERTISED_ADDRESS".into(), cluster.node_address(0)), accepted]);
    cluster.start_node(2);
    for node in 0..2 {
        observe::logged(&cluster, node, "the `advertised-address`").await;
        eventually("status names the option, and offers no removal", async || {
            let page = cluster.tool(node, "status").await.stdout;
            require(page.contains("set `advertised-address` of") && !page.contains("remove"), page)
        })
        .await;
    }
    cluster.kill(2);
    cluster.set_environment(2, Vec::new());
    cluster.start_node(2);
    observe::succeeds(&cluster, 2, "nodes confirm-move").await;
    observe::healthy(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_node_is_removed_as_advised() {
    let cluster = start().await;
    cluster.operator("nodes drain node3 --yes").await;
    remove_as_advised(&cluster, "node-draining").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_quorum_answers_503_and_advises_a_recovery() {
    let services = Services::start(Language::Rust).await;
    let mut cluster = start().await;
    cluster.register(&services.uri()).await;
    let leader = cluster.leader_of(0).await.node;
    cluster.kill((leader + 1) % 3);
    cluster.kill((leader + 2) % 3);
    cluster.call(leader, "RustBasics/echo", &json!("a")).await.expect_status(503);
    assert_eq!(advised(&cluster, leader, "node-dead").await, ["recover --dry-run"]);
    assert_eq!(advised(&cluster, leader, "metadata-quorum-lost").await, ["recover"]);
}
