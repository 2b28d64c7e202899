//! A cluster of `abide-server` processes.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::Method;
use restate_sdk::prelude::Endpoint;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::api::{Answer, Api};
use crate::binaries;
use crate::cleanup::Cleanup;
use crate::network::Network;
use crate::observe::within;
use crate::ports::free_port;
use crate::process::Process;
use crate::services::serve;
use crate::tool::{CommandLine, ToolOutput};

/// How long a cluster may take to start. Generous, because tests share few cores.
const SERVING_WITHIN: Duration = Duration::from_secs(60);

/// How long a command of `abidectl` may wait for its effect.
const DONE_WITHIN: Duration = Duration::from_secs(180);

/// Options of a cluster. The default is that of the product.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Additional lines at the top of every node's configuration file.
    pub config: String,
    /// Additional lines in the section `[ingress]`.
    pub ingress: String,
    /// The value of `default-num-partitions`.
    pub partitions: Option<u16>,
    /// The value of `networking.failure-timeout`.
    pub failure_timeout: Option<Duration>,
    /// The value of `default-replication`. If empty: 2 with three nodes or more, else 1.
    pub replication: String,
    /// The `location` of each node. The last one also applies to all further nodes.
    pub locations: Vec<String>,
    /// Do not provision the cluster. The test does that with `abidectl`.
    pub unprovisioned: bool,
    /// Runs each node in its own network namespace, where it trusts the test. If `None`, all nodes use the loopback
    /// interface.
    pub network: Option<Arc<Network>>,
    /// The address of all nodes without a `network`, instead of 127.0.0.1. Only Linux has other addresses on loopback.
    pub loopback: Option<Ipv4Addr>,
    /// Additional environment variables of single nodes.
    pub environment: BTreeMap<usize, Vec<(String, String)>>,
    /// Leaders do not check their invariants. Those checks read a whole store into memory, so they would find damage
    /// before the product does, and exceed its memory limit.
    pub skips_invariants: bool,
}

impl Options {
    /// The number of partitions in [`Options::small`].
    pub const FEW_PARTITIONS: u16 = 4;

    /// Options for tests that are not about failover. The cluster starts quickly, and a busy machine does not make its
    /// nodes count as dead. A killed node is still detected at once.
    pub fn small() -> Options {
        Options {
            partitions: Some(Options::FEW_PARTITIONS),
            failure_timeout: Some(Duration::from_secs(10)),
            ..Options::default()
        }
    }

    /// Sets [`Options::config`].
    pub fn with_config(self, config: impl Into<String>) -> Options {
        let config = config.into();
        Options { config, ..self }
    }

    /// Sets [`Options::partitions`].
    pub fn with_partitions(self, partitions: u16) -> Options {
        let partitions = Some(partitions);
        Options { partitions, ..self }
    }

    /// Sets [`Options::skips_invariants`].
    pub fn without_invariants(self) -> Options {
        Options { skips_invariants: true, ..self }
    }

    /// The lines at the top of a configuration file.
    fn top_lines(&self) -> String {
        let mut lines = String::new();
        if let Some(partitions) = self.partitions {
            lines += &format!("default-num-partitions = {partitions}\n");
        }
        if let Some(timeout) = self.failure_timeout {
            let millis = timeout.as_millis();
            lines += &format!("networking.failure-timeout = \"{millis}ms\"\n");
        }
        if let Some(network) = &self.network {
            lines += &format!("trusted-networks = [\"{}\"]\n", network.host());
        }
        lines + &self.config
    }
}

struct Node {
    name: String,
    ingress_port: u16,
    admin_port: u16,
    node_port: u16,
    /// Replaces the server under test.
    program: Option<PathBuf>,
    /// A command with its arguments, which runs the server.
    wrapper: Vec<String>,
    process: Option<Process>,
}

/// The leader of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// The index of the node, from 0.
    pub node: usize,
    /// The epoch of its leadership.
    pub epoch: u64,
}

/// Nodes on this machine, numbered from 0. Dropping the cluster kills them and removes their data.
pub struct Cluster {
    nodes: Vec<Node>,
    options: Options,
    api: Api,
    /// Dropped last, because a failed test prints the logs in this folder when the nodes are dropped.
    folder: TempDir,
    _cleanup: Cleanup,
}

impl Cluster {
    /// Starts a cluster. Waits until every node serves, unless the cluster is unprovisioned.
    pub async fn start(nodes: usize, options: Options) -> Cluster {
        let mut cluster = Cluster::prepare(nodes, options);
        cluster.start_nodes().await;
        cluster
    }

    /// Starts all nodes of a prepared or stopped cluster, like [`Cluster::start`].
    pub async fn start_nodes(&mut self) {
        (0..self.len()).for_each(|node| self.start_node(node));
        if !self.options.unprovisioned {
            self.wait_until_serving().await;
        }
    }

    /// Starts a new node, which joins the cluster. Does not wait until it serves.
    pub fn add_node(&mut self) -> usize {
        let index = self.prepare_node();
        self.start_node(index);
        index
    }

    /// Lets a node that is only an ingress join and stop again, as an autoscaler does. The node stays a member.
    pub async fn add_stopped_ingress(&mut self) -> usize {
        let index = self.prepare_node();
        self.set_environment(index, vec![("ABIDE_ROLES".to_owned(), r#"["http-ingress"]"#.to_owned())]);
        // Members accept a node on another machine only if they list it.
        if self.options.network.is_some() {
            (0..index).for_each(|member| self.reload(member));
        }
        self.start_node(index);
        self.wait_until_node_serves(index).await;
        self.terminate(index).await;
        index
    }

    /// Adds a node without starting it, so that it can get another program or environment first.
    pub fn prepare_node(&mut self) -> usize {
        let index = self.nodes.len();
        self.nodes.push(Node::new(index + 1));
        index
    }

    /// Removes all data of a stopped node.
    pub fn wipe(&self, node: usize) {
        assert!(self.nodes[node].process.is_none(), "node {node} is running");
        fs::remove_dir_all(self.data(node)).expect("remove the node's data");
    }

    /// Renames a stopped node, so that it joins as a new node.
    pub fn rename(&mut self, node: usize, name: &str) {
        assert!(self.nodes[node].process.is_none(), "node {node} is running");
        name.clone_into(&mut self.nodes[node].name);
    }

    /// The name of a node.
    pub fn name(&self, node: usize) -> &str {
        &self.nodes[node].name
    }

    /// Creates a cluster without starting its nodes.
    pub fn prepare(nodes: usize, options: Options) -> Cluster {
        let folder = tempfile::tempdir().expect("a temporary folder");
        // The nodes are killed at the same time, and must stop writing first.
        let cleanup = Cleanup::on_death("sleep 2; rm -rf \"$1\"", folder.path());
        Cluster {
            folder,
            _cleanup: cleanup.expect("start a shell"),
            nodes: (1..=nodes).map(Node::new).collect(),
            options,
            api: Api::default(),
        }
    }

    /// Sets environment variables of a node from its next start.
    pub fn set_environment(&mut self, node: usize, variables: Vec<(String, String)>) {
        self.options.environment.insert(node, variables);
    }

    /// Makes a node run another program from its next start.
    pub fn set_program(&mut self, node: usize, program: PathBuf) {
        self.nodes[node].program = Some(program);
    }

    /// Starts a node through a command such as `["prlimit", "--nofile=1024:"]` from its next start. The command
    /// receives the server and its arguments, and must replace itself with the server.
    pub fn set_wrapper(&mut self, node: usize, command: &[&str]) {
        self.nodes[node].wrapper = command.iter().map(|word| (*word).to_owned()).collect();
    }

    /// The host at which nodes reach servers in the test process.
    pub fn test_host(&self) -> String {
        match &self.options.network {
            Some(network) => network.host(),
            None => "127.0.0.1".to_owned(),
        }
    }

    /// The host of a node.
    fn host(&self, node: usize) -> String {
        match &self.options.network {
            Some(network) => network.address(node),
            None => self.options.loopback.unwrap_or(Ipv4Addr::LOCALHOST).to_string(),
        }
    }

    /// The number of nodes, running or not.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Whether there are no nodes.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// The HTTP client of this cluster's helpers.
    pub fn api(&self) -> &Api {
        &self.api
    }

    /// Replaces the HTTP client, for nodes that require a token.
    pub fn set_api(&mut self, api: Api) {
        self.api = api;
    }

    /// Base URL of a node's ingress.
    pub fn ingress(&self, node: usize) -> String {
        format!("http://{}:{}", self.host(node), self.nodes[node].ingress_port)
    }

    /// Base URLs of all ingresses.
    pub fn ingresses(&self) -> Vec<String> {
        (0..self.len()).map(|node| self.ingress(node)).collect()
    }

    /// Base URL of a node's admin API.
    pub fn admin(&self, node: usize) -> String {
        format!("http://{}:{}", self.host(node), self.nodes[node].admin_port)
    }

    /// The address for traffic between nodes, as `host:port`.
    pub fn node_address(&self, node: usize) -> String {
        format!("{}:{}", self.host(node), self.nodes[node].node_port)
    }

    /// The port for traffic between nodes.
    pub fn node_port(&self, node: usize) -> u16 {
        self.nodes[node].node_port
    }

    /// A node's data folder.
    pub fn data(&self, node: usize) -> PathBuf {
        self.folder.path().join("data").join(&self.nodes[node].name)
    }

    /// The process id of a running node.
    pub fn id(&self, node: usize) -> Option<u32> {
        self.nodes[node].process.as_ref().map(Process::id)
    }

    /// Whether a node's process is running.
    pub fn is_running(&mut self, node: usize) -> bool {
        self.nodes[node].process.as_mut().is_some_and(Process::is_running)
    }

    /// `kill -9`.
    pub fn kill(&mut self, node: usize) {
        self.nodes[node].process = None;
    }

    /// Kills a node, starts it again, and waits until all nodes serve.
    pub async fn kill_and_restart(&mut self, node: usize) {
        self.kill(node);
        self.start_node(node);
        self.wait_until_serving().await;
    }

    /// Sends SIGTERM and waits until the process exits. Panics on a timeout.
    pub async fn terminate(&mut self, node: usize) {
        let Some(mut process) = self.nodes[node].process.take() else {
            return;
        };
        process.signal("TERM");
        assert!(
            process.wait_for_exit(Duration::from_secs(30)).await,
            "{} did not exit after SIGTERM",
            self.nodes[node].name
        );
    }

    /// `kill -STOP`.
    pub fn pause(&self, node: usize) {
        self.signal(node, "STOP");
    }

    /// `kill -CONT`.
    pub fn resume(&self, node: usize) {
        self.signal(node, "CONT");
    }

    fn signal(&self, node: usize, signal: &str) {
        if let Some(process) = &self.nodes[node].process {
            process.signal(signal);
        }
    }

    /// Starts a node's process on its existing data. Does not wait until it serves.
    pub fn start_node(&mut self, index: usize) {
        let config = self.write_config(index);
        let log = self.folder.path().join(format!("{}.log", self.nodes[index].name));
        let program = self.nodes[index].program.clone().unwrap_or_else(binaries::server);
        let wrapper = &self.nodes[index].wrapper;
        let mut words: Vec<OsString> = wrapper.iter().map(OsString::from).collect();
        words.push(program.into_os_string());
        let mut command = match &self.options.network {
            Some(network) => network.command(index, Path::new(&words[0])),
            None => Command::new(&words[0]),
        };
        let environment = self.options.environment.get(&index);
        command
            .args(&words[1..])
            .arg("--config-file")
            .arg(config)
            .current_dir(self.folder.path())
            .env("DO_NOT_TRACK", "1")
            .envs(environment.into_iter().flatten().cloned());
        if !self.options.skips_invariants {
            command.env("CHECK_ABIDE_INVARIANTS", "1");
        }
        let node = &mut self.nodes[index];
        let process = Process::start(&node.name, &mut command, &log).expect("start the server");
        node.process = Some(process);
    }

    /// Lets a running node read its configuration again, which then lists all nodes that were prepared.
    pub fn reload(&self, index: usize) {
        self.write_config(index);
        self.signal(index, "HUP");
    }

    fn write_config(&self, index: usize) -> PathBuf {
        let node = &self.nodes[index];
        let addresses: Vec<String> =
            (0..self.nodes.len()).map(|node| format!("\"http://{}\"", self.node_address(node))).collect();
        let config = format!(
            "{extra}\n\
             node-name = \"{name}\"\n\
             cluster-name = \"test\"\n\
             base-dir = \"{data}\"\n\
             auto-provision = {provision}\n\
             default-replication = {replication}\n\
             {location}\n\
             bind-ip = \"{host}\"\n\
             bind-port = {node_port}\n\
             advertised-address = \"http://{host}:{node_port}\"\n\
             [ingress]\n\
             bind-ip = \"{host}\"\n\
             bind-port = {ingress_port}\n\
             {ingress}\n\
             [admin]\n\
             bind-ip = \"{host}\"\n\
             bind-port = {admin_port}\n\
             [metadata-client]\n\
             addresses = [{addresses}]\n",
            extra = self.options.top_lines(),
            ingress = self.options.ingress,
            name = node.name,
            host = self.host(index),
            data = self.folder.path().join("data").display(),
            provision = index == 0 && !self.options.unprovisioned,
            replication = self.replication(),
            location = self.location(index),
            node_port = node.node_port,
            ingress_port = node.ingress_port,
            admin_port = node.admin_port,
            addresses = addresses.join(", "),
        );
        let path = self.folder.path().join(format!("{}.toml", node.name));
        fs::write(&path, config).expect("write the node's configuration");
        path
    }

    fn replication(&self) -> &str {
        match self.options.replication.as_str() {
            "" if self.nodes.len() >= 3 => "2",
            "" => "1",
            replication => replication,
        }
    }

    fn location(&self, index: usize) -> String {
        let locations = &self.options.locations;
        let location = locations.get(index).or_else(|| locations.last());
        location.map_or_else(String::new, |location| format!("location = \"{location}\""))
    }

    /// Waits until the ingress of every running node responds. Panics if a node exits or on a timeout.
    pub async fn wait_until_serving(&mut self) {
        for index in 0..self.nodes.len() {
            if self.nodes[index].process.is_some() {
                self.wait_until_node_serves(index).await;
            }
        }
    }

    /// Waits until the ingress of one node responds.
    pub async fn wait_until_node_serves(&mut self, index: usize) {
        self.wait_until_node_serves_within(index, SERVING_WITHIN).await;
    }

    /// Like [`Cluster::wait_until_node_serves`], with another timeout.
    pub async fn wait_until_node_serves_within(&mut self, index: usize, within: Duration) {
        let deadline = Instant::now() + within;
        let api = Api::new(Duration::from_secs(2));
        let url = format!("{}/restate/health", self.ingress(index));
        loop {
            let answer = api.request(Method::GET, &url, &[], "").await;
            if answer.is_ok_and(|answer| answer.status.is_success()) {
                return;
            }
            let name = &self.nodes[index].name;
            assert!(Instant::now() < deadline, "{name} did not start to serve");
            assert!(self.is_running(index), "node {index} exited");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Panics if a node has exited or panicked.
    #[track_caller]
    pub fn assert_running(&mut self) {
        for index in 0..self.nodes.len() {
            assert!(self.is_running(index), "node {index} exited");
        }
    }

    /// The log of a node, from all its starts. Also that of a stopped node.
    pub fn output(&self, node: usize) -> String {
        let log = fs::read(self.folder.path().join(format!("{}.log", self.nodes[node].name)));
        String::from_utf8_lossy(&log.unwrap_or_default()).into_owned()
    }

    /// Registers an endpoint at the first running node. Panics if the registration fails.
    pub async fn register(&self, uri: &str) -> Value {
        let url = format!("{}/deployments", self.admin(self.first_running()));
        let body = json!({ "uri": uri, "force": true });
        self.api.post(&url, &body).await.expect_success()
    }

    /// Serves handlers in this process, and registers them.
    pub async fn register_endpoint(&self, endpoint: Endpoint) {
        self.register(&serve(endpoint, &self.test_host()).await).await;
    }

    fn first_running(&self) -> usize {
        self.nodes.iter().position(|node| node.process.is_some()).expect("a node is running")
    }

    /// Calls a handler, `Service/handler` or `Service/key/handler`, with a JSON body.
    pub async fn call(&self, node: usize, target: &str, input: &Value) -> Answer {
        self.api.post(&format!("{}/{target}", self.ingress(node)), input).await
    }

    /// Sends a one-way request to a handler and returns the invocation id.
    pub async fn send(&self, node: usize, target: &str, input: &Value) -> String {
        let url = format!("{}/{target}/send", self.ingress(node));
        let accepted = self.api.post(&url, input).await.expect_success();
        text_of(&accepted, "invocationId")
    }

    /// Waits for an invocation's result.
    pub async fn attach(&self, node: usize, invocation: &str) -> Answer {
        let url = format!("{}/restate/invocation/{invocation}/attach", self.ingress(node));
        self.api.get(&url).await
    }

    /// Sends JSON to the admin API of a node. Panics if there is no response.
    pub async fn ask(&self, node: usize, method: Method, path: &str, body: &Value) -> Answer {
        let url = format!("{}{path}", self.admin(node));
        let answer = self.api.json(method, &url, body).await;
        answer.unwrap_or_else(|error| panic!("{url}: {error:?}"))
    }

    /// Changes a setting at the first node. Panics on an error.
    pub async fn configure(&self, method: Method, path: &str, body: &Value) {
        self.ask(0, method, path, body).await.expect_success();
    }

    /// The rows of an SQL query. Panics if it fails.
    pub async fn query(&self, node: usize, query: &str) -> Vec<Value> {
        let rows = self.api.query(&self.admin(node), query).await;
        rows.unwrap_or_else(|error| panic!("{query}: {error}"))
    }

    /// Runs an operation such as `cancel` or `kill` on an invocation, through the admin API.
    pub async fn operate(&self, node: usize, invocation: &str, operation: &str) -> Answer {
        let url = format!("{}/invocations/{invocation}/{operation}", self.admin(node));
        self.api.patch(&url).await
    }

    /// Runs `abidectl --json` against the first running node. Returns one value for each line of output.
    pub async fn operator(&self, arguments: impl CommandLine) -> Vec<Value> {
        self.try_operator(arguments).await.unwrap_or_else(|error| panic!("abidectl {arguments:?}: {error}"))
    }

    /// Runs `abidectl` against a node. The node need not have joined.
    pub async fn tool(&self, node: usize, arguments: impl CommandLine) -> ToolOutput {
        let output = self.abidectl(node).args(arguments.words()).output().await;
        output.expect("run abidectl").into()
    }

    pub(crate) fn abidectl(&self, node: usize) -> tokio::process::Command {
        let mut command = tokio::process::Command::new(binaries::abidectl());
        command.args(["--address", &format!("http://{}", self.node_address(node))]);
        command
    }

    /// Like [`Cluster::operator`], but returns the error. The cluster may have no leader at the moment.
    pub async fn try_operator(&self, arguments: impl CommandLine) -> Result<Vec<Value>, String> {
        let arguments = [arguments.words(), vec!["--json"]].concat();
        let output = self.tool(self.first_running(), &arguments).await;
        if output.is_success() { Ok(output.json()) } else { Err(output.stderr) }
    }

    /// Runs a command with `--wait`. Panics if it fails.
    pub async fn operate_until_done(&self, arguments: impl CommandLine) -> Vec<Value> {
        let limit = DONE_WITHIN.as_secs().to_string();
        let mut arguments = arguments.words();
        arguments.extend(["--yes", "--timeout", &limit]);
        self.operator(&arguments).await
    }

    /// The partition of an invocation.
    pub async fn partition_of(&self, invocation: &str) -> u64 {
        let answers = self.operator(&["partitions", "locate", invocation]).await;
        answers[0]["partition"].as_u64().expect("a partition")
    }

    /// The leader of a partition. Waits until there is one.
    pub async fn leader_of(&self, partition: u64) -> Leader {
        let leader = async || self.try_leader_of(partition).await;
        within(SERVING_WITHIN, "the partition has a leader", leader).await
    }

    async fn try_leader_of(&self, partition: u64) -> Result<Leader, String> {
        let rows = self.try_operator("partitions list").await?;
        let row = rows
            .iter()
            .find(|row| row["partition"] == partition)
            .ok_or_else(|| format!("partition {partition} is not listed"))?;
        let node = self
            .nodes
            .iter()
            .position(|node| row["leader_name"] == *node.name)
            .ok_or_else(|| format!("partition {partition} has no leader: {row}"))?;
        let epoch = row["epoch"].as_u64().ok_or("no epoch")?;
        Ok(Leader { node, epoch })
    }

    /// The leader of the metadata plane. Waits until there is one.
    pub async fn metadata_leader(&self) -> usize {
        within(SERVING_WITHIN, "the metadata plane has a leader", async || {
            let rows = self.try_operator("nodes list").await?;
            let leader = rows.iter().find(|row| row["metadata_server"] == "leader");
            let is_leader = |node: &Node| leader.is_some_and(|row| row["name"] == *node.name);
            self.nodes.iter().position(is_leader).ok_or_else(|| format!("{rows:?}"))
        })
        .await
    }

    /// The folder with configuration, logs and data.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }
}

/// A partition that panics restarts, so a test could pass without noticing.
impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        for Node { name, .. } in &self.nodes {
            let log = fs::read(self.folder.path().join(format!("{name}.log"))).unwrap_or_default();
            if let Some((_, panic)) = String::from_utf8_lossy(&log).split_once("panicked at") {
                panic!("{name} panicked at{panic:.2000}");
            }
        }
    }
}

impl Node {
    fn new(number: usize) -> Node {
        Node {
            name: format!("node{number}"),
            ingress_port: free_port(),
            admin_port: free_port(),
            node_port: free_port(),
            program: None,
            wrapper: Vec::new(),
            process: None,
        }
    }
}

fn text_of(value: &Value, field: &str) -> String {
    value[field].as_str().unwrap_or_else(|| panic!("no {field} in {value}")).to_owned()
}
