//! The cluster of a recording. Start at [`Nodes`].

use std::net::Ipv4Addr;
use std::ops::Range;

use abide_test_cluster::observe::{eventually, require};
use abide_test_cluster::{Cluster, Options};
use serde_json::json;

use crate::release::Programs;
use crate::script::Request;
use crate::services::{Era, Services, URI};
use crate::shape::Shape;

/// Results are retained for a century, so that the recordings do not expire.
const CONFIG: &str = r#"
default-num-partitions = 2
default-idempotency-retention = "36500d"
default-journal-retention = "36500d"
default-workflow-completion-retention = "36500d"
networking.failure-timeout = "20s"
worker.durability-mode = "snapshot-only"
"#;
/// Waiting handlers are suspended soon, and a failed attempt is not repeated during the recording. A node that stops
/// does not wait long for another replica to take over.
const CONFIG_BEFORE: &str = r#"
worker.invoker.inactivity-timeout = "200ms"
default-retry-policy.initial-interval = "1h"
default-retry-policy.max-interval = "1h"
shutdown-timeout = "10s"
"#;
/// No test listens here, so a server that asks at the recorded addresses of its peers disturbs none.
const RECORDED_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 9, 1);
/// Without a key, a backup leaves out the secret headers.
const BACKUP_KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// A cluster, the programs that it runs and its services.
pub(crate) struct Nodes {
    pub(crate) cluster: Cluster,
    pub(crate) programs: Programs,
    pub(crate) services: Services,
}

impl Nodes {
    /// Creates a new cluster.
    pub(crate) async fn create(shape: Shape, programs: Programs) -> Nodes {
        let mut nodes = Nodes::prepare(shape, programs, Era::Before, false).await;
        nodes.form().await;
        match shape {
            Shape::Single => {}
            Shape::Split => nodes.split().await,
            Shape::Replicated => nodes.wait_for("partitions list --replicas", "state", "active", 6).await,
        }
        nodes
    }

    async fn split(&self) {
        for (partition, node) in [(0, "node1"), (1, "node2")] {
            let place = format!("partitions placement set {partition} --replicas {node} --freeze recording");
            self.programs.operate(&self.cluster, &place).await;
        }
        eventually("the partitions have moved", async || {
            let list = "partitions list --replicas";
            let rows = self.programs.try_operate(&self.cluster, list).await?;
            let leaders = rows.iter().map(|row| json!([row["node_name"], row["role"], row["state"]]));
            let leaders = json!(leaders.collect::<Vec<_>>());
            let placed = leaders == json!([["node1", "leader", "active"], ["node2", "leader", "active"]]);
            require(placed, leaders)
        })
        .await;
    }

    /// Registers the services and waits until the last node knows them.
    pub(crate) async fn register(&self) {
        self.cluster.register(URI).await;
        let url = format!("{}/restate/health", self.cluster.ingress(self.cluster.len() - 1));
        eventually(&url, async || {
            let health = self.cluster.api().get(&url).await.text();
            health.contains("Work").then_some(()).ok_or(health)
        })
        .await;
    }

    /// Configures the nodes without starting them. Their snapshots are in the folder `snapshots` of the cluster.
    pub(crate) async fn prepare(shape: Shape, programs: Programs, era: Era, unprovisioned: bool) -> Nodes {
        let services = Services::start(era).await;
        let before = if era == Era::Before { CONFIG_BEFORE } else { "" };
        let options = Options {
            config: format!("{CONFIG}{before}worker.invoker.http-proxy = \"{}\"", services.proxy),
            unprovisioned,
            loopback: (era == Era::Before && shape != Shape::Split).then_some(RECORDED_HOST),
            ..Options::default()
        };
        let mut cluster = Cluster::prepare(shape.roles().len(), options);
        let snapshots = format!("file://{}/snapshots", cluster.folder().display());
        std::fs::create_dir(cluster.folder().join("snapshots")).expect("create a folder");
        let key_file = format!("{}/backup.key", cluster.folder().display());
        std::fs::write(&key_file, BACKUP_KEY).expect("write the key");
        for (node, &roles) in shape.roles().iter().enumerate() {
            let variables = [
                ("ABIDE_ROLES", roles),
                ("ABIDE_WORKER__SNAPSHOTS__DESTINATION", &snapshots),
                ("ABIDE_WORKER__SNAPSHOTS__BACKUP_KEY_FILE", &key_file),
            ];
            let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
            let mut variables = Vec::from(variables);
            let (name, value) = match era {
                // The first node forms the cluster before the others start.
                Era::Before => ("ABIDE_AUTO_PROVISION_TIMEOUT", "0s"),
                // Recorded data has last run at other ports.
                Era::After => ("ABIDE_ACCEPT_NEW_ADDRESS", "true"),
            };
            variables.push((name.to_owned(), value.to_owned()));
            cluster.set_environment(node, variables);
            cluster.set_program(node, programs.path("abide-server"));
        }
        Nodes { cluster, programs, services }
    }

    /// Starts those of `nodes` that do not run, and waits until all partitions serve.
    pub(crate) async fn start(&mut self, nodes: Range<usize>) {
        for node in nodes {
            if !self.cluster.is_running(node) {
                self.cluster.start_node(node);
            }
        }
        self.wait_until_active().await;
    }

    /// Lets the first node form a cluster, adds the others, and waits until all partitions serve.
    async fn form(&mut self) {
        self.cluster.start_node(0);
        self.wait_for("nodes list", "liveness", "alive", 1).await;
        self.start(1..self.cluster.len()).await;
    }

    /// Waits until all partitions serve.
    pub(crate) async fn wait_until_active(&mut self) {
        self.cluster.wait_until_serving().await;
        self.wait_for("partitions list", "state", "active", 2).await;
    }

    /// Waits until `count` rows of a command of `abidectl` have this value.
    async fn wait_for(&self, command: &str, field: &str, value: &str, count: usize) {
        eventually(command, async || {
            let rows = self.programs.try_operate(&self.cluster, command).await?;
            let found = rows.iter().filter(|row| row[field] == value).count();
            require(count <= found, rows)
        })
        .await;
    }

    /// Whether the admin API has this path.
    pub(crate) async fn has_route(&self, path: &str) -> bool {
        let document = Request::new("admin GET /openapi").check(&self.cluster).await;
        document["paths"].get(path).is_some()
    }
}
