//! The releases of an application of a realistic size: 30 services of 4 handlers, with 145 kB of JSON schemas.

use std::collections::VecDeque;

use http::Method;
use serde_json::{Value, json};

use crate::api::Answer;
use crate::cluster::Cluster;
use crate::observe;
use crate::services::{Language, Services};

/// Each release has its own URL, and changes one handler.
pub struct Application {
    services: Services,
    /// The number of the last release, from 1.
    pub release: usize,
    /// The IDs of the registered releases, the oldest first.
    pub deployments: VecDeque<String>,
}

impl Application {
    /// Starts the process that serves all releases.
    pub async fn start() -> Self {
        Self { services: Services::start(Language::Application).await, release: 0, deployments: VecDeque::new() }
    }

    /// Registers the next release at a node. Its changed handler has a description of `extra_bytes`.
    pub async fn try_release(&mut self, cluster: &Cluster, node: usize, extra_bytes: usize) -> Answer {
        let uri = format!("{}/{}/{extra_bytes}", self.services.uri(), self.release + 1);
        let answer = cluster.ask(node, Method::POST, "/deployments", &json!({ "uri": uri })).await;
        if let Some(location) = answer.headers.get("location") {
            let path = location.to_str().expect("a path");
            self.deployments.push_back(path.trim_start_matches("deployments/").to_owned());
            self.release += 1;
        }
        answer
    }

    /// Registers the next release at a node, checks that it serves, and removes all but the last `kept` releases.
    pub async fn release(&mut self, cluster: &Cluster, node: usize, kept: usize) {
        self.try_release(cluster, node, 0).await.expect_status(201);
        self.assert_serves(cluster, node).await;
        let surplus = self.deployments.len().saturating_sub(kept);
        for id in self.deployments.drain(..surplus) {
            let path = format!("/deployments/{id}?force=true");
            cluster.ask(node, Method::DELETE, &path, &Value::Null).await.expect_status(202);
        }
    }

    /// Waits until calls reach the last release. The leader of a call's partition can learn of it after `node`.
    pub async fn assert_serves(&self, cluster: &Cluster, node: usize) {
        let target = format!("Service{}/handle0", self.release % 30);
        observe::eventually("the last release answers", async || {
            let answered_by = cluster.call(node, &target, &json!("now")).await.expect_success();
            observe::require(answered_by == self.release, answered_by)
        })
        .await;
    }

    /// Checks that a node has all registered releases.
    pub async fn assert_registered(&self, cluster: &Cluster, node: usize) {
        let query =
            format!("select count(*) as found from sys_deployment where endpoint like '{}/%'", self.services.uri());
        observe::wait_for(cluster, node, &query, self.deployments.len()).await;
    }
}
