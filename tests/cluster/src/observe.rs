//! Waits for what operators, load balancers and clients see of a cluster.
//!
//! The timeouts are generous, because tests share few cores. A wait prints how long it took. Start at [`eventually`].

use std::time::{Duration, Instant};

use futures::{StreamExt as _, stream};
use http::Method;
use serde_json::Value;

use crate::api::{Api, success};
use crate::cluster::Cluster;
use crate::tool::CommandLine;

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
pub async fn within<T>(timeout: Duration, what: &str, mut check: impl AsyncFnMut() -> Result<T, String>) -> T {
    let from = Instant::now();
    let mut has_waited = false;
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

/// Waits until a condition holds.
pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    eventually(what, async || require(holds().await, false)).await;
}

/// Turns a condition into the result of a check.
pub fn require(condition: bool, found: impl std::fmt::Debug) -> Result<(), String> {
    condition.then_some(()).ok_or_else(|| format!("{found:?}"))
}

/// Repeats a command of `abidectl` until its rows fulfil a condition, and returns them.
pub async fn rows(cluster: &Cluster, arguments: impl CommandLine, condition: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    eventually(&format!("the rows of {arguments:?}"), async || {
        let rows = cluster.try_operator(arguments).await?;
        require(condition(&rows), &rows).map(|()| rows)
    })
    .await
}

/// Repeats a command of `abidectl` at a node until it succeeds.
pub async fn succeeds(cluster: &Cluster, node: usize, arguments: impl CommandLine) {
    eventually(&format!("{arguments:?} succeeds"), async || {
        let output = cluster.tool(node, arguments).await;
        require(output.is_success(), output.stderr)
    })
    .await;
}

/// Waits until an SQL query returns `expected` in the column `found`.
pub async fn wait_for(cluster: &Cluster, node: usize, query: &str, expected: impl Into<Value>) {
    let expected = expected.into();
    eventually(query, async || {
        let rows = cluster.api().query(&cluster.admin(node), query).await?;
        require(rows.first().is_some_and(|row| row["found"] == expected), rows)
    })
    .await;
}

/// Waits until the admin API of the first node shows something that fulfils a condition, and returns it.
pub async fn shown(cluster: &Cluster, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
    let url = format!("{}{path}", cluster.admin(0));
    eventually(path, async || {
        let found = cluster.api().get(&url).await.success()?;
        require(condition(&found), found.to_string()).map(|()| found)
    })
    .await
}

/// Waits until an invocation has a status, and returns the invocation.
pub async fn invocation(cluster: &Cluster, id: &str, status: &str) -> Value {
    let path = format!("/invocations/{id}");
    shown(cluster, &path, |invocation| invocation["status"] == status).await
}

/// The lowest trim point among the replicas in a row of `logs describe`. A replica outside the quorum learns of a trim
/// later.
pub fn trimmed_everywhere(log: &Value) -> Option<u64> {
    let replicas = log["replicas"].as_array()?.iter();
    replicas.map(|replica| replica["trimmed"].as_u64()).min()?
}

/// The sum of a node's series of a metric. Panics if it has none.
pub async fn metric(cluster: &Cluster, node: usize, name: &str) -> f64 {
    let url = format!("http://{}/metrics", cluster.node_address(node));
    let text = cluster.api().get(&url).await.text();
    let series = text.lines().filter_map(|line| {
        let rest = line.strip_prefix(name).filter(|rest| rest.starts_with(['{', ' ']))?;
        rest.rsplit(' ').next()?.parse::<f64>().ok()
    });
    let sum = series.reduce(|sum, value| sum + value);
    sum.unwrap_or_else(|| panic!("the node has no metric {name}"))
}

/// Waits until a node has logged a text.
pub async fn logged(cluster: &Cluster, node: usize, text: &str) {
    let has_logged = async || cluster.output(node).contains(text);
    until(&format!("node {node} logs '{text}'"), has_logged).await;
}

/// Waits until a node exits by itself.
pub async fn exit(cluster: &mut Cluster, node: usize) {
    let has_exited = async || !cluster.is_running(node);
    until(&format!("node {node} exits"), has_exited).await;
}

/// Waits until a server accepts connections at `host:port`.
pub async fn listening(address: &str) {
    let accepts = async || tokio::net::TcpStream::connect(address).await.is_ok();
    until(&format!("{address} listens"), accepts).await;
}

/// Waits until a GET request gets this status.
pub async fn responds(url: &str, status: u16) {
    eventually(&format!("{url} answers {status}"), async || {
        let code = probe(url).await;
        require(code == Some(status), code)
    })
    .await;
}

/// The output of `abidectl status --extra` at a node.
pub async fn status(cluster: &Cluster, node: usize) -> Result<Value, String> {
    let output = cluster.tool(node, "status --extra --json").await;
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
        let arguments = "partitions list --json";
        let output = cluster.tool(observer, arguments).await;
        require(output.code == Some(0), &output.stderr)?;
        output.json().iter().try_for_each(|row| {
            let leads = |node: &usize| row["leader_name"] == cluster.name(*node);
            require(!row["leader"].is_null() && !nodes.iter().any(leads), row)
        })
    })
    .await;
}

/// Waits until every node leads a partition, so that a fault of any node hits a leader.
pub async fn all_nodes_lead(cluster: &Cluster) {
    let leads = |row: &Value| row["leads"].as_u64() > Some(0);
    rows(cluster, "nodes list", |rows| rows.iter().all(leads)).await;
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
