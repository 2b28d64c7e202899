//! A cluster with one partition, a short replacement delay and counted calls. Node 0 has the metadata and serves the
//! clients, so that the controller works whichever workers fail.

use std::process::Command;

use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::{Cluster, Options, drill};
use serde_json::Value;

pub const CONFIG: &str = r#"
worker.replacement-delay = "3s"
worker.min-trim-records = 1
worker.storage.flush-interval = "1s"
"#;
pub const STORAGE_ROLES: &str = r#"["worker", "log-server", "http-ingress"]"#;

pub struct Site {
    pub cluster: Cluster,
    /// The number of acknowledged calls.
    pub calls: u64,
    /// The rows of `nodes list` at the start.
    members: Vec<Value>,
}

impl Site {
    /// Starts the nodes, and waits until the log has been trimmed.
    pub async fn start(workers: usize, replication: &str) -> Self {
        let options = Options { replication: format!("{replication:?}"), ..Options::small() };
        let cluster = Cluster::prepare(1 + workers, options.with_partitions(1).with_config(CONFIG));
        let mut site = Self { cluster, calls: 0, members: Vec::new() };
        site.set_roles(0, r#"["metadata-server", "admin", "http-ingress"]"#);
        for worker in 1..=workers {
            site.set_roles(worker, STORAGE_ROLES);
        }
        site.cluster.start_nodes().await;
        drill::register(&site.cluster).await;
        site.cluster.operator(&["config", "set", "--replication", replication, "--yes", "--wait"]).await;
        site.members = site.cluster.operator("nodes list").await;
        site.trim().await;
        site
    }

    pub fn set_roles(&mut self, node: usize, roles: &str) {
        self.cluster.set_environment(node, vec![("ABIDE_ROLES".to_owned(), roles.to_owned())]);
    }

    /// Waits until the partition serves, and checks that it has all earlier calls.
    pub async fn call(&mut self) {
        self.calls += 1;
        assert_eq!(drill::add(&self.cluster, 0, "counter", self.calls).await, self.calls);
    }

    /// Makes calls until the present records are only in the stores.
    pub async fn trim(&mut self) {
        self.call().await;
        let applied = self.partition().await["applied"].as_u64().unwrap();
        eventually("the log is trimmed", async || {
            self.call().await;
            let logs = self.cluster.try_operator("logs describe").await?;
            let partition = self.partition().await;
            let is_trimmed = |voter: &Value| {
                let mut servers = logs[0]["replicas"].as_array().unwrap().iter();
                servers.any(|server| server["node"] == *voter && server["trimmed"].as_u64() > Some(applied))
            };
            require(partition["replicas"].as_array().unwrap().iter().all(is_trimmed), &logs)
        })
        .await;
    }

    pub async fn partition(&self) -> Value {
        self.cluster.operator("partitions list").await.remove(0)
    }

    /// The ID of a node, such as `N2`.
    pub fn id(&self, node: usize) -> String {
        let member = self.members.iter().find(|member| member["name"] == self.cluster.name(node));
        member.unwrap()["node"].as_str().unwrap().to_owned()
    }

    /// The workers with a vote, and the others.
    pub async fn voters_and_spares(&self) -> (Vec<usize>, Vec<usize>) {
        let partition = self.partition().await;
        let voters = partition["replicas"].as_array().unwrap();
        (1..self.cluster.len()).partition(|node| voters.contains(&self.id(*node).into()))
    }

    pub async fn voters(&self) -> Vec<usize> {
        self.voters_and_spares().await.0
    }

    /// Kills nodes, and waits until the replacement delay has passed for all of them.
    pub async fn fail_for_long(&mut self, nodes: &[usize]) {
        let before = passed_delays(&self.cluster, 0);
        for node in nodes {
            self.cluster.kill(*node);
        }
        observe::until("the delay has passed", async || passed_delays(&self.cluster, 0) >= before + nodes.len()).await;
    }

    pub fn start_nodes(&mut self, nodes: &[usize]) {
        for node in nodes {
            self.cluster.start_node(*node);
        }
    }

    /// Runs a shell command in the folder of the cluster.
    pub fn shell(&self, command: &str) {
        assert!(
            Command::new("sh").args(["-ec", command]).current_dir(self.cluster.folder()).status().unwrap().success()
        );
    }
}

/// How often `observer` has seen the replacement delay of another node pass.
pub fn passed_delays(cluster: &Cluster, observer: usize) -> usize {
    cluster.output(observer).matches("has been dead for the replacement delay").count()
}
