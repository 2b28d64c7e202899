//! Nodes and their neighbours on machines of their own, which are network namespaces. The tests need root privileges.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use abide_test_cluster::observe::{self, eventually, logged, require};
use abide_test_cluster::under_load::UnderLoad;
use abide_test_cluster::{Cluster, Network, Options, Process, ToolOutput, beside_the_test, server};

/// A network namespace.
struct Machine<'a>(&'a Network, usize);

impl Machine<'_> {
    async fn run(&self, program: &Path, arguments: &[&str]) -> ToolOutput {
        let mut command = tokio::process::Command::from(self.0.command(self.1, program));
        command.args(arguments).output().await.unwrap().into()
    }

    /// The status of the response, which is `000` without a connection.
    async fn status(&self, method: &str, url: &str) -> String {
        let arguments = ["--noproxy", "*", "-so", "/dev/null", "-w", "%{http_code}", "-X", method, url];
        self.run(Path::new("curl"), &arguments).await.stdout
    }

    async fn abidectl(&self, arguments: &str) -> ToolOutput {
        self.run(&beside_the_test("abidectl"), &arguments.split(' ').collect::<Vec<_>>()).await
    }

    fn start_server(&self, folder: &Path, arguments: &str) -> Process {
        let mut command = self.0.command(self.1, &server());
        command.args(["--default-num-partitions", "2"]).args(arguments.split_whitespace()).current_dir(folder);
        Process::start("a node", &mut command, &folder.join(format!("{}.log", self.1))).unwrap()
    }

    async fn wait_until_healthy(&self, members: usize) {
        eventually("a healthy cluster", async || {
            let status = self.abidectl("status").await;
            let is_complete = status.stdout.contains(&format!("{members} of {members} nodes alive"));
            require(status.is_success() && is_complete, status)
        })
        .await;
    }
}

fn network(machines: usize) -> Arc<Network> {
    Arc::new(Network::try_new(machines).expect("create network namespaces, which needs root privileges"))
}

async fn check_refused(neighbour: &Machine<'_>, cluster: &Cluster, node: usize) {
    let ingress = cluster.ingress(node);
    let admin = cluster.admin(node);
    let node_port = format!("http://{}", cluster.node_address(node));
    for (method, url, status) in [
        ("POST", format!("{ingress}/DrillCounter/unused/get"), "200"),
        ("DELETE", format!("{ingress}/api/v1/registry/instances/payments/a"), "401"),
        ("GET", format!("{admin}/health"), "200"),
        ("GET", format!("{admin}/deployments"), "401"),
        ("POST", format!("{admin}/services/DrillCounter/state"), "401"),
        ("GET", format!("{node_port}/metrics"), "200"),
    ] {
        assert_eq!(neighbour.status(method, &url).await, status, "{method} {url}");
    }
    let refused = neighbour.abidectl(&format!("--address {node_port} access token create thief --grant admin")).await;
    assert!(!refused.is_success() && refused.stderr.contains(&neighbour.0.address(neighbour.1)), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_serve_through_a_kill_while_a_neighbour_is_refused_at_each_port() {
    let network = network(4);
    let neighbour = Machine(&network, 3);
    let mut load = UnderLoad::start(Options { network: Some(Arc::clone(&network)), ..Options::default() }).await;
    for node in 0..3 {
        check_refused(&neighbour, &load.cluster, node).await;
    }
    let victim = load.cluster.leader_of(load.partition).await.node;
    load.clients.expect_down(victim);
    load.cluster.kill(victim);
    load.wait_for_progress("without a leader's node").await;
    check_refused(&neighbour, &load.cluster, (victim + 1) % 3).await;
    load.cluster.start_node(victim);
    load.cluster.wait_until_node_serves(victim).await;
    load.clients.expect_up(victim);
    load.wait_for_progress("with all nodes").await;
    check_refused(&neighbour, &load.cluster, victim).await;
    // The address of a member counts only at the node port, and at the ports that are bound to it.
    let member = Machine(&network, 0);
    assert_eq!(member.status("GET", &format!("{}/deployments", load.cluster.admin(1))).await, "401");
    assert_eq!(member.status("GET", &format!("{}/deployments", load.cluster.admin(0))).await, "200");
    assert!(member.abidectl(&format!("--address {} nodes list", load.cluster.node_address(1))).await.is_success());
    assert_eq!(load.cluster.operator("access token list").await.len(), 0);
    load.finish().await;
}

/// The new node lists one member, and would create a cluster if that were silent.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_waits_until_the_running_members_list_it() {
    let network = network(4);
    let mut cluster = Cluster::start(3, Options { network: Some(Arc::clone(&network)), ..Options::small() }).await;
    let seed = cluster.node_address((cluster.metadata_leader().await + 1) % 3);
    let new = cluster.prepare_node();
    let variables = [
        ("ABIDE_METADATA_CLIENT__ADDRESSES", seed.as_str()),
        ("ABIDE_AUTO_PROVISION", "true"),
        ("ABIDE_AUTO_PROVISION_TIMEOUT", "1s"),
    ];
    cluster.set_environment(new, variables.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec());
    cluster.start_node(new);
    logged(&cluster, new, &format!("does not trust the address {}", network.address(new))).await;
    let problem = observe::problem(&cluster, 0, "node-refused").await;
    assert!(problem["message"].as_str().unwrap().contains(&network.address(new)), "{problem}");
    let waiting = cluster.tool(new, "status").await;
    assert!(waiting.stderr.contains("`metadata-client.addresses`"), "{waiting:?}");

    (0..3).for_each(|member| cluster.reload(member));
    observe::rows(&cluster, "nodes list", |rows| rows.len() == 4).await;
    observe::healthy(&cluster).await;
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_machine_of_a_removed_node_is_refused_without_a_restart() {
    let network = network(3);
    let mut cluster = Cluster::start(3, Options { network: Some(Arc::clone(&network)), ..Options::small() }).await;
    let remaining = format!("{},{}", cluster.node_address(0), cluster.node_address(1));
    for node in 0..2 {
        cluster.set_environment(node, vec![("ABIDE_METADATA_CLIENT__ADDRESSES".to_owned(), remaining.clone())]);
        cluster.kill_and_restart(node).await;
    }
    observe::healthy(&cluster).await;
    cluster.operator(&["nodes", "drain", cluster.name(2), "--wait", "--yes"]).await;
    cluster.operator(&["nodes", "remove", cluster.name(2), "--yes"]).await;
    observe::rows(&cluster, "nodes list", |rows| rows.len() == 2).await;
    for node in 0..2 {
        let status = format!("--address {} status", cluster.node_address(node));
        eventually("a refusal", async || {
            let refused = Machine(&network, 2).abidectl(&status).await;
            require(refused.stderr.contains("does not trust"), refused)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_waits_for_its_cluster_reloads_whom_it_trusts() {
    let network = network(2);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("node.toml");
    let config = "bind-ip = '::'\nauto-provision = false\n";
    std::fs::write(&file, config).unwrap();
    let node = Machine(&network, 0).start_server(folder.path(), "--config-file node.toml");
    let provision = format!("--address {}:5122 provision --yes", network.address(0));
    let operator = Machine(&network, 1);
    eventually("a refusal", async || {
        let refused = operator.abidectl(&provision).await;
        require(refused.stderr.contains("does not trust"), refused)
    })
    .await;
    std::fs::write(&file, format!("{config}trusted-networks = ['{}']", network.address(1))).unwrap();
    node.signal("HUP");
    eventually("a cluster", async || {
        let provisioned = operator.abidectl(&provision).await;
        require(provisioned.is_success(), provisioned)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_nodes_that_were_removed_and_are_not_listed_still_give_way() {
    let network = network(3);
    // With more replicas, the recovery would wait for a second node.
    let options = Options { network: Some(Arc::clone(&network)), replication: "1".to_owned(), ..Options::small() };
    let mut cluster = Cluster::start(3, options).await;
    observe::healthy(&cluster).await;
    cluster.kill(1);
    cluster.kill(2);
    let own = cluster.node_address(0);
    cluster.set_environment(0, vec![("ABIDE_METADATA_CLIENT__ADDRESSES".to_owned(), own)]);
    let recovered = cluster.recover(0, &[], async |_| {}).await;
    assert!(recovered.is_success(), "{recovered:?}");
    cluster.operator(&["nodes", "remove", cluster.name(1), cluster.name(2), "--force", "--yes"]).await;
    cluster.kill_and_restart(0).await;

    for lost in [1, 2] {
        cluster.start_node(lost);
    }
    for lost in [1, 2] {
        logged(&cluster, lost, "was recovered").await;
    }
    let refused = Machine(&network, 1).abidectl(&format!("--address {} status", cluster.node_address(0))).await;
    assert!(refused.stderr.contains("does not trust"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_configuration_serves_only_its_own_machine() {
    let network = network(2);
    let folder = tempfile::tempdir().unwrap();
    let laptop = Machine(&network, 0);
    let _node = laptop.start_server(folder.path(), "");
    laptop.wait_until_healthy(1).await;
    for (port, path) in [(8080, "restate/health"), (9070, "deployments"), (5122, "metrics")] {
        for host in ["localhost", "127.0.0.1", "[::1]"] {
            assert_eq!(laptop.status("GET", &format!("{host}:{port}/{path}")).await, "200", "{host}");
        }
        assert_eq!(Machine(&network, 1).status("GET", &format!("{}:{port}/{path}", network.address(0))).await, "000");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_on_loopback_does_not_start_with_members_elsewhere() {
    let network = network(2);
    let folder = tempfile::tempdir().unwrap();
    let folders: [PathBuf; 2] = ["one", "two"].map(|name| folder.path().join(name));
    folders.iter().for_each(|folder| std::fs::create_dir(folder).unwrap());
    let [one, two] = [0, 1].map(|machine| format!("{}:5122", network.address(machine)));
    let first = Machine(&network, 0);
    let complete = format!("--node-name one --advertised-address {one} --metadata-addresses {one},{two}");
    let joining =
        format!("--node-name two --advertised-address {two} --metadata-addresses {one} --auto-provision false");
    let _second = Machine(&network, 1).start_server(&folders[1], &joining);
    let mut node = first.start_server(&folders[0], &complete);
    first.wait_until_healthy(2).await;
    node.kill();

    let mut node = first.start_server(&folders[0], "--node-name one");
    assert!(node.wait_for_exit(std::time::Duration::from_secs(60)).await);
    let output = node.output();
    assert!(output.contains(&format!("the member 'two' is on another machine ({two})")), "{output}");
    let _node = first.start_server(&folders[0], &format!("--node-name one --advertised-address {one}"));
    first.wait_until_healthy(2).await;
}
