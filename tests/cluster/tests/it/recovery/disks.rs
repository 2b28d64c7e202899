//! A cluster that loses disks, and the losses that need the whole command.

use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::{Cluster, Options, ToolOutput, drill};

pub const CONFIG: &str = "worker.storage.flush-interval = \"1s\"\nworker.min-trim-records = 1\n";

/// Nodes with all roles, and one partition on the first three.
pub struct Disks {
    pub cluster: Cluster,
    pub calls: u64,
    /// The node that serves the test's calls.
    pub entry: usize,
}

impl Disks {
    pub async fn start(nodes: usize, config: &str) -> Self {
        let options = Options::small().with_partitions(1).with_config(format!("{CONFIG}{config}"));
        let cluster = Cluster::start(nodes, options).await;
        drill::register(&cluster).await;
        place(&cluster, 0, "node1,node2,node3").await;
        super::wait_for_voters(&cluster, nodes).await;
        let mut disks = Self { cluster, calls: 0, entry: nodes - 1 };
        disks.call(5).await;
        disks
    }

    /// Checks that the counter has all earlier calls, and makes further ones.
    pub async fn call(&mut self, count: u64) {
        for _ in 0..count {
            self.calls += 1;
            assert_eq!(drill::add(&self.cluster, self.entry, "counter", self.calls).await, self.calls);
        }
    }

    /// Waits until the disks of all running replicas have all calls.
    pub async fn flush(&self) {
        let behind = "select count(*) as found from partition_state where durable_log_lsn is null \
                      or durable_log_lsn < (select max(applied_log_lsn) from partition_state)";
        observe::wait_for(&self.cluster, self.entry, behind, 0).await;
    }

    pub fn wipe(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|node| self.cluster.kill(*node));
        nodes.iter().for_each(|node| self.cluster.wipe(*node));
    }

    pub fn start_nodes(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|node| self.cluster.start_node(*node));
    }

    /// Waits until status advises the command, and runs it.
    pub async fn recover(&mut self, options: &[&str]) -> ToolOutput {
        eventually("status advises a recovery", async || {
            let status = self.cluster.tool(self.entry, "status").await;
            require(format!("{}{}", status.stdout, status.stderr).contains("recover`"), status)
        })
        .await;
        let recovered = self.cluster.recover(self.entry, options, async |_| ()).await;
        assert!(recovered.is_success(), "{recovered:?}");
        recovered
    }

    /// Recovers five nodes from a replica that lacks the last calls. Those are in a snapshot that cannot be read, and on
    /// nodes that return too late.
    pub async fn recover_without_repository(mut self, set_readable: impl Fn(bool)) {
        self.flush().await;
        let kept = self.calls;
        self.cluster.kill(2);
        self.call(5).await;
        observe::succeeds(&self.cluster, 0, "snapshots create").await;
        self.flush().await;
        self.cluster.kill(0);
        self.cluster.kill(1);
        set_readable(false);
        self.start_nodes(&[2]);
        eventually("the command names the repository", async || {
            let refused = self.cluster.operator_types(self.entry, "recover", "lose 0").await;
            assert!(!refused.is_success(), "{refused:?}");
            require(refused.stderr.contains("`abidectl recover --without-snapshots`"), refused)
        })
        .await;
        self.recover(&["--without-snapshots"]).await;
        assert_eq!(drill::count(&self.cluster, self.entry, "counter").await, kept);

        set_readable(true);
        self.start_nodes(&[0, 1]);
        observe::succeeds(&self.cluster, self.entry, "snapshots create").await;
        observe::problem(&self.cluster, self.entry, "snapshots-set-aside").await;
        for node in [0, 1] {
            observe::logged(&self.cluster, node, "store aside").await;
        }
        observe::problem(&self.cluster, self.entry, "stores-set-aside").await;
        observe::succeeds(&self.cluster, self.entry, "recover purge --yes").await;
        observe::rows(&self.cluster, "status", |status| !status[0].to_string().contains("set-aside")).await;
        self.calls = kept;
        self.expect_health().await;
    }

    pub async fn expect_health(&mut self) {
        eventually("the cluster is healthy", async || {
            self.cluster.restart_exited_nodes();
            let status = self.cluster.tool(self.entry, "status").await;
            require(status.is_success(), status)
        })
        .await;
        self.call(1).await;
    }
}

/// Moves a partition to these nodes, and keeps it there.
pub async fn place(cluster: &Cluster, partition: u64, names: &str) {
    let number = partition.to_string();
    let command = ["partitions", "placement", "set", &number, "--replicas", names, "--freeze", "test", "--yes"];
    eventually("the placement is accepted", async || cluster.try_operator(&command).await).await;
    observe::rows(cluster, "partitions list --replicas", |rows| {
        let replicas: Vec<_> = rows.iter().filter(|row| row["partition"] == partition).collect();
        replicas.len() == 3
            && replicas.iter().all(|row| row["state"] == "active" && names.contains(row["node_name"].as_str().unwrap()))
    })
    .await;
}

pub fn questions(output: &ToolOutput) -> usize {
    output.stderr.matches(" to confirm: ").count()
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_three_disks_need_one_confirmation_also_through_an_empty_node() {
    let mut disks = Disks::start(3, "").await;
    disks.flush().await;
    disks.wipe(&[0, 1]);
    disks.start_nodes(&[0, 1]);
    observe::listening(&disks.cluster.node_address(0)).await;
    let plan = disks.cluster.tool(0, "recover --dry-run --json").await.json().remove(0);
    assert_eq!(plan["metadata"]["name"], "node3", "{plan}");
    assert_eq!(plan["partitions"][0]["best"]["name"], "node3", "{plan}");

    disks.entry = 0;
    let recovered = disks.recover(&[]).await;
    assert_eq!(questions(&recovered), 1, "{recovered:?}");
    disks.expect_health().await;
    let repeated = disks.cluster.tool(0, "recover").await;
    assert!(repeated.is_success() && repeated.stdout.starts_with("Nothing to recover"), "{repeated:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn after_two_of_five_disks_empty_nodes_take_the_names() {
    let mut disks = Disks::start(5, "").await;
    disks.flush().await;
    disks.wipe(&[0, 1]);
    let recovered = disks.recover(&[]).await;
    assert!(recovered.stdout.contains("Start node1 again, with an empty disk"), "{recovered:?}");
    disks.call(1).await;
    disks.start_nodes(&[0, 1]);
    disks.expect_health().await;
    super::wait_for_voters(&disks.cluster, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_any_metadata_the_command_advises_a_restore() {
    let mut disks = Disks::start(3, "").await;
    disks.wipe(&[0, 1, 2]);
    disks.start_nodes(&[2]);
    observe::listening(&disks.cluster.node_address(2)).await;
    let refused = disks.cluster.tool(2, "recover").await;
    assert!(!refused.is_success() && refused.stderr.contains("restore a backup"), "{refused:?}");
}
