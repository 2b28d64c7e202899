//! Waits for what operators, load balancers and clients see of a cluster.
//!
//! The timeouts are generous, because tests share few cores. Each wait prints how long it took. Start at [`eventually`].

use std::time::{Duration, Instant};

use futures::{StreamExt as _, stream};
use http::Method;
use serde_json::Value;

use crate::api::{Api, success};
use crate::cluster::Cluster;

const WITHIN: Duration = Duration::from_secs(120);
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// So many keys of objects cover all partitions of a cluster with up to ten.
pub const KEYS: usize = 64;

/// Repeats `check` until it succeeds. Panics with its last error on a timeout.
pub async fn eventually<T>(what: &str, check: impl AsyncFnMut() -> Result<T, String>) -> T {
    within(WITHIN, what, check).await
}

/// Like [`eventually`], with another timeout.
pub async fn within<T>(
    timeout: Duration,
    what: &str,
    mut check: impl AsyncFnMut() -> Result<T, String>,
) -> T {
    let (from, mut has_waited) = (Instant::now(), false);
    loop {
        match check().await {
            Ok(found) if has_waited => {
                println!("  {what}: after {:.1?}", from.elapsed());
                return found;
            }
            Ok(found) => return found,
            Err(error) => assert!(from.elapsed() < timeout, "timed out: {what}: {error}"),
        }
        has_waited = true;
        // Short pauses catch states that pass quickly, and long ones leave the CPU to the cluster.
        let pause = (from.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX);
        tokio::time::sleep(pause).await;
    }
}

/// Turns a condition into the result of a check.
pub fn require(condition: bool, found: impl std::fmt::Debug) -> Result<(), String> {
    condition.then_some(()).ok_or_else(|| format!("{found:?}"))
}

/// The output of `abidectl status --extra` at a node.
pub async fn status(cluster: &Cluster, node: usize) -> Result<Value, String> {
    let output = cluster.tool(node, &["status", "--extra", "--json"]).await;
    serde_json::from_str(&output.stdout).map_err(|_| output.stderr)
}

/// Waits until the status at a node has a problem with this code, and returns the problem.
pub async fn problem(cluster: &Cluster, node: usize, code: &str) -> Value {
    eventually(&format!("status reports {code}"), async || {
        let problems = status(cluster, node).await?["problems"].take();
        let mut all = problems.as_array().into_iter().flatten();
        let found = all.find(|problem| problem["code"] == code);
        found.cloned().ok_or_else(|| problems.to_string())
    })
    .await
}

/// Waits until every node is ready and reports a healthy cluster.
pub async fn healthy(cluster: &Cluster) {
    eventually("all nodes are ready and healthy", async || {
        for node in 0..cluster.len() {
            let status = status(cluster, node).await?;
            let problems = status["problems"].to_string();
            require(status["status"] == "healthy", (node, problems))?;
            require(is_ready(cluster, node).await, (node, "not ready"))?;
        }
        Ok(())
    })
    .await;
}

/// Waits until all partitions have a leader, as `observer` sees it, and none of the leaders is among `nodes`.
pub async fn leaders_leave(cluster: &Cluster, observer: usize, nodes: &[usize]) {
    eventually("the leaders have moved", async || {
        let arguments = ["partitions", "list", "--json"];
        let output = cluster.tool(observer, &arguments).await;
        require(output.code == Some(0), &output.stderr)?;
        output.stdout.lines().try_for_each(|line| {
            let row: Value = serde_json::from_str(line).map_err(|error| error.to_string())?;
            let leads = |node: &usize| row["leader_name"] == cluster.name(*node);
            require(!row["leader"].is_null() && !nodes.iter().any(leads), line)
        })
    })
    .await;
}

/// Waits until every node leads a partition, so that a fault of any node hits a leader.
pub async fn all_nodes_lead(cluster: &Cluster) {
    eventually("all nodes lead", async || {
        let rows = cluster.try_operator(&["nodes", "list"]).await?;
        let idle = rows.iter().find(|row| row["leads"].as_u64() < Some(1));
        require(idle.is_none(), idle)
    })
    .await;
}

/// The status code of a GET request, or `None` without a response.
pub async fn probe(url: &str) -> Option<u16> {
    let api = Api::new(Duration::from_secs(10));
    let answer = api.request(Method::GET, url, &[], "").await;
    answer.ok().map(|answer| answer.status.as_u16())
}

/// Whether a node answers its readiness probe with 200.
pub async fn is_ready(cluster: &Cluster, node: usize) -> bool {
    let url = format!("http://{}/health/ready", cluster.node_address(node));
    probe(&url).await == Some(200)
}

/// Waits until a call of each partition has succeeded through each of `nodes`. Needs the handlers of [`crate::drill`].
pub async fn all_partitions_serve(cluster: &Cluster, nodes: &[usize]) {
    let api = &Api::new(Duration::from_secs(5));
    let urls = nodes.iter().flat_map(|node| {
        let ingress = cluster.ingress(*node);
        (0..KEYS).map(move |key| format!("{ingress}/DrillCounter/probe{key}/get"))
    });
    let mut open: Vec<String> = urls.collect();
    let what = format!("all partitions serve through the nodes {nodes:?}");
    eventually(&what, async || {
        let calls = stream::iter(std::mem::take(&mut open)).map(|url| async move {
            let answer = api.request(Method::POST, &url, &[], "").await;
            success(answer).err().map(|error| (url, error))
        });
        let outcomes: Vec<_> = calls.buffer_unordered(KEYS).collect().await;
        let failed: Vec<_> = outcomes.into_iter().flatten().collect();
        open.extend(failed.iter().map(|(url, _)| url.clone()));
        require(failed.is_empty(), (failed.len(), failed.first()))
    })
    .await;
}
