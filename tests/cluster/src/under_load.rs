//! A cluster under the steady load of [`Clients`], for tests that kill, add and remove nodes. Start at
//! [`UnderLoad::start`].

use std::time::Duration;

use crate::api::Api;
use crate::clients::{Clients, Load};
use crate::cluster::{Cluster, Options};
use crate::drill;
use crate::observe::eventually;

/// Longer than the time after which a silent node counts as dead.
pub const LONGER_THAN_THE_FAILURE_TIMEOUT: Duration = Duration::from_secs(6);

/// A cluster and its clients.
pub struct UnderLoad {
    /// The nodes.
    pub cluster: Cluster,
    /// Clients at every node.
    pub clients: Clients,

    /// A partition with load, for tests that break its leader.
    pub partition: u64,
    /// The longest request at a surviving node.
    longest: Duration,
}

impl UnderLoad {
    /// Starts three nodes and the load.
    pub async fn start(options: Options) -> UnderLoad {
        Self::of(Cluster::prepare(3, options)).await
    }

    /// Starts the nodes of a prepared cluster, and the load.
    pub async fn of(cluster: Cluster) -> UnderLoad {
        Self::with(cluster, Load::default()).await
    }

    /// Like [`UnderLoad::of`], with another load.
    pub async fn with(mut cluster: Cluster, load: Load) -> UnderLoad {
        cluster.start_nodes().await;
        let ledger = drill::register(&cluster).await;
        for node in 0..load.ingresses.unwrap_or(cluster.len()) {
            drill::wait_until_known(&cluster, node).await;
        }
        let url = format!("{}/DrillCounter/marked/add/send", cluster.ingress(0));
        let accepted = cluster.api().post_empty(&url).await.expect_success();
        let invocation = accepted["invocationId"].as_str().expect("an invocation's id");
        let partition = cluster.partition_of(invocation).await;
        cluster.wait_until_serving().await;
        let clients = Clients::start(Api::new(Clients::TIMEOUT), cluster.ingresses(), ledger, load);
        let under_load = UnderLoad { cluster, clients, partition, longest: Duration::ZERO };
        under_load.wait_for_progress("at the start").await;
        under_load.clients.take_longest_wait();
        under_load
    }

    /// Waits until [`Load::progress`] more operations are acknowledged.
    pub async fn wait_for_progress(&self, when: &str) {
        self.clients.wait_for_progress(when).await;
    }

    /// Kills nodes with SIGKILL and restarts them after some progress.
    pub async fn kill_and_restart(&mut self, what: &str, victims: &[usize]) {
        for victim in victims {
            self.clients.expect_down(*victim);
        }
        for victim in victims {
            self.cluster.kill(*victim);
        }
        if victims.len() < self.cluster.len() {
            self.wait_for_progress(what).await;
        }
        for victim in victims {
            self.cluster.start_node(*victim);
        }
        for victim in victims {
            self.cluster.wait_until_node_serves(*victim).await;
            self.clients.expect_up(*victim);
        }
        self.wait_for_progress(&format!("{what}, restarted")).await;
        self.print_longest_wait(what);
        self.cluster.assert_running();
    }

    /// Waits until all nodes are alive, and every partition has a leader and up-to-date followers.
    pub async fn wait_until_converged(&self) {
        eventually("the cluster has converged", async || self.not_converged().await).await;
    }

    async fn not_converged(&self) -> Result<(), String> {
        let nodes = self.cluster.try_operator("nodes list").await?;
        if let Some(row) = nodes.iter().find(|row| row["liveness"] != "alive") {
            return Err(row.to_string());
        }
        let partitions = self.cluster.try_operator("partitions list").await?;
        if let Some(row) = partitions.iter().find(|row| row["leader"].is_null()) {
            return Err(row.to_string());
        }
        let replicas = self.cluster.try_operator("partitions list --replicas").await?;
        match replicas.iter().find(|row| row["state"] != "active") {
            Some(row) => Err(row.to_string()),
            None => Ok(()),
        }
    }

    /// Prints the longest request at a surviving node since the last call of this function.
    pub fn print_longest_wait(&mut self, what: &str) {
        let (longest, operation) = self.clients.take_longest_wait();
        self.longest = self.longest.max(longest);
        println!("{what}: longest request at a surviving node {longest:?} ({operation})");
    }

    /// Stops the load, audits the responses and checks that every node is healthy.
    pub async fn finish(self) {
        let mut cluster = self.audit().await;
        cluster.assert_running();
    }

    /// Stops the load and audits the responses. Nodes may have exited.
    pub async fn audit(mut self) -> Cluster {
        self.print_longest_wait("at the end");
        println!("longest request at a surviving node, in all rounds: {:?}", self.longest);
        self.clients.stop_and_audit().await;
        self.cluster
    }
}
