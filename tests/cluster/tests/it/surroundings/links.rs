//! While a majority of the nodes can reach each other, every partition serves through every ready node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use abide_test_cluster::observe::{self, eventually, probe, require};
use abide_test_cluster::under_load::UnderLoad;
use abide_test_cluster::{Cluster, Load, Network, Options};
use http::Method;
use serde_json::{Value, json};

/// A cluster under load in a network of its own, with the timeouts of production.
struct Scene {
    load: UnderLoad,
    network: Arc<Network>,
}

impl Scene {
    async fn start(nodes: usize) -> Scene {
        let network = Arc::new(Network::try_new(nodes).unwrap());
        let options = Options {
            network: Some(Arc::clone(&network)),
            partitions: Some(6),
            replication: (nodes / 2 + 1).to_string(),
            ..Options::default()
        };
        let load = Load { clients: 1, pause: Duration::from_millis(100), progress: 20, ..Load::default() };
        let load = UnderLoad::with(Cluster::prepare(nodes, options), load).await;
        observe::healthy(&load.cluster).await;
        Scene { load, network }
    }

    /// Waits until all nodes lead. Returns them, starting at this distance from the leader of the metadata.
    async fn nodes<const N: usize>(&self, distance: usize) -> [usize; N] {
        observe::all_nodes_lead(&self.load.cluster).await;
        let first = self.load.cluster.metadata_leader().await + distance;
        std::array::from_fn(|index| (first + index) % N)
    }

    /// Allows errors at the clients of these nodes until [`Scene::heal`].
    fn begin(&self, what: &str, affected: &[usize]) {
        println!("{what}");
        for node in affected {
            self.load.clients.expect_down(*node);
        }
    }

    async fn heal(&mut self) {
        self.load.print_longest_wait("  during the fault");
        self.network.heal();
        observe::healthy(&self.load.cluster).await;
        let all: Vec<usize> = (0..self.load.cluster.len()).collect();
        observe::all_partitions_serve(&self.load.cluster, &all).await;
        for node in all {
            self.load.clients.expect_up(node);
        }
        self.load.print_longest_wait("  after the fault");
    }
}

/// Waits until the status at `observer` names the link between two nodes.
async fn assert_link_reported(cluster: &Cluster, observer: usize, ends: [usize; 2]) {
    eventually("status names the link", async || {
        let status = observe::status(cluster, observer).await?;
        let rows = |list: &str| status[list].as_array().into_iter().flatten();
        let is_named = |problem: &Value, node: &usize| {
            let row = rows("node_list").find(|row| row["name"] == cluster.name(*node));
            let subjects = problem["subjects"].as_array().unwrap();
            row.is_some_and(|row| subjects.contains(&row["node"]))
        };
        let found = rows("problems")
            .any(|problem| problem["code"] == "link-broken" && ends.iter().all(|node| is_named(problem, node)));
        require(found, status["problems"].to_string())
    })
    .await;
}

async fn write_metadata(cluster: &Cluster, node: usize) {
    let put = ["metadata", "put", "-k", "note", "--value", "{}", "--yes"];
    observe::succeeds(cluster, node, &put).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_behind_a_firewall_loses_its_leaders() {
    let mut scene = Scene::start(3).await;
    for (what, distance) in [("a follower", 1), ("the leader", 0)] {
        let [blocked, one, other] = scene.nodes(distance).await;
        scene.begin(&format!("{what} of the metadata is blocked"), &[blocked]);
        let cluster = &scene.load.cluster;
        for from in [one, other] {
            scene.network.block_port(from, blocked, cluster.node_port(blocked));
        }
        observe::all_partitions_serve(cluster, &[one, other]).await;
        observe::leaders_leave(cluster, one, &[blocked]).await;
        assert_link_reported(cluster, one, [one, blocked]).await;
        write_metadata(cluster, one).await;
        if observe::is_ready(cluster, blocked).await {
            observe::all_partitions_serve(cluster, &[blocked]).await;
        }
        scene.heal().await;
    }
    scene.load.finish().await;
}

/// Cuts the link between two of three nodes, once with the leader of the metadata at each of the three places.
async fn cut_one_link(cut: impl Fn(&Scene, usize, usize)) {
    let mut scene = Scene::start(3).await;
    // All partitions need the keeper of this rate, wherever it is.
    let rule = json!([{"pattern": "service:DrillCounter", "limits": {"rate": "1000/second"}}]);
    scene.load.cluster.configure(Method::PATCH, "/limits/rules", &rule).await;
    for distance in 0..3 {
        let [one, other, middle] = scene.nodes(distance).await;
        let leader = (one + 3 - distance) % 3;
        let what = format!("{one} is cut from {other}; {leader} leads the metadata");
        scene.begin(&what, &[one, other]);
        cut(&scene, one, other);
        let cluster = &scene.load.cluster;
        observe::all_partitions_serve(cluster, &[one, other, middle]).await;
        observe::leaders_leave(cluster, middle, &[one, other]).await;
        assert_link_reported(cluster, middle, [one, other]).await;
        write_metadata(cluster, middle).await;
        scene.heal().await;
    }
    scene.load.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_serve_while_one_link_is_cut() {
    cut_one_link(|scene, one, other| scene.network.cut_both_ways(one, other)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_serve_while_one_link_loses_the_packets_of_one_direction() {
    cut_one_link(|scene, from, to| scene.network.cut(from, to)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_serve_while_one_node_cannot_connect_to_another() {
    cut_one_link(|scene, from, to| {
        scene.network.block_port(from, to, scene.load.cluster.node_port(to));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_node_is_live_but_not_ready() {
    let mut scene = Scene::start(3).await;
    for (what, distance) in [("a follower", 1), ("the leader", 0)] {
        let [isolated, one, other] = scene.nodes(distance).await;
        scene.begin(&format!("{what} of the metadata is isolated"), &[isolated]);
        scene.network.cut_both_ways(isolated, one);
        scene.network.cut_both_ways(isolated, other);
        let cluster = &scene.load.cluster;
        let health = format!("http://{}/health", cluster.node_address(isolated));
        let at_ingress = format!("{}/health", cluster.ingress(isolated));
        for url in [&format!("{health}/ready"), &health, &at_ingress] {
            observe::responds(url, 503).await;
        }
        assert_eq!(probe(&format!("{health}/live")).await, Some(200));
        observe::all_partitions_serve(cluster, &[one, other]).await;
        scene.heal().await;
    }
    scene.load.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_defaults_work_with_long_round_trips() {
    let mut scene = Scene::start(3).await;
    for millis in [120, 300] {
        let round_trip = Duration::from_millis(millis);
        scene.begin(&format!("a round trip takes {round_trip:?}"), &[]);
        scene.network.delay(round_trip);
        let cluster = &scene.load.cluster;
        let from = Instant::now();
        let url = format!("{}/DrillCounter/slow/add", cluster.ingress(0));
        cluster.api().post_empty(&url).await.expect_success();
        assert!(round_trip <= from.elapsed(), "the links are not slow");
        write_metadata(cluster, 0).await;
        observe::healthy(cluster).await;

        let [leader, one, other] = scene.nodes(0).await;
        scene.begin("the leader of the metadata is killed", &[leader]);
        let cluster = &mut scene.load.cluster;
        cluster.kill(leader);
        observe::all_partitions_serve(cluster, &[one, other]).await;
        write_metadata(cluster, one).await;
        cluster.start_node(leader);
        observe::healthy(cluster).await;
        scene.heal().await;
    }
    scene.load.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn five_voters_replace_a_leader_that_reaches_only_one_of_them() {
    let mut scene = Scene::start(5).await;
    let votes = |row: &Value| row["metadata_server"] == "leader" || row["metadata_server"] == "follower";
    let cluster = &scene.load.cluster;
    observe::rows(cluster, "nodes list", |rows| rows.iter().all(votes)).await;
    let [leader, dead, reached, one, other] = scene.nodes(0).await;
    scene.begin("one voter is dead, and two are cut off", &[leader, dead]);
    scene.load.cluster.kill(dead);
    scene.network.cut_both_ways(leader, one);
    scene.network.cut_both_ways(leader, other);
    let cluster = &mut scene.load.cluster;
    observe::all_partitions_serve(cluster, &[reached, one, other]).await;
    write_metadata(cluster, one).await;
    cluster.start_node(dead);
    scene.heal().await;
    scene.load.finish().await;
}

/// Starts three nodes that share one core, and then restarts them.
async fn start_on_one_core(partitions: u16) {
    let options = Options::default().with_partitions(partitions);
    let mut cluster = Cluster::prepare(3, options);
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let (_, cores) = status.split_once("Cpus_allowed_list:").unwrap();
    let core = cores.trim().split(['-', ',', '\n']).next().unwrap();
    for what in ["the first start", "a restart"] {
        println!("{what} of {partitions} partitions");
        for node in 0..3 {
            cluster.set_wrapper(node, &["taskset", "--cpu-list", core]);
            cluster.start_node(node);
        }
        observe::healthy(&cluster).await;
        eventually("all partitions are active", async || {
            let active = observe::status(&cluster, 0).await?["partitions_active"].take();
            require(active == partitions, active)
        })
        .await;
        cluster.assert_running();
        (0..3).for_each(|node| cluster.kill(node));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overloaded_machine_starts_96_partitions() {
    start_on_one_core(96).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overloaded_machine_starts_256_partitions() {
    start_on_one_core(256).await;
}
