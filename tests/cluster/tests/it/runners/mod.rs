//! Services that connect to the cluster, and the steps of services of any kind. Start at [`Farm`].

mod access;
mod clients;
mod deployments;
mod faults;
mod graceful;
mod http1;
mod long_steps;
mod programs;
mod slots;
mod supervision;

use std::cell::Cell;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use abide_test_cluster::observe::{self, eventually, require, until};
use abide_test_cluster::{Cluster, Options, Process, beside_the_test, free_port, node};
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};

use crate::abide::Abide;

/// Generous, because tests share few cores.
const WITHIN: Duration = Duration::from_secs(60);
/// With this option, each attempt that counts as failed is a failed call.
const ONE_ATTEMPT: &str = r#"default-retry-policy = { max-attempts = 1, on-max-attempts = "kill" }"#;

/// A cluster that accepts the runners of `render.js`.
struct Farm {
    cluster: Cluster,
    abide: Abide,
    /// The node that gets the requests.
    node: usize,
    /// The output of `abidectl access token create` for the token `gpu`.
    token: Value,
    /// Numbers jobs, logs and holds.
    counter: Cell<usize>,
}

/// An invocation of `Render/job`.
struct Job {
    name: String,
    id: String,
}

/// Keeps the steps of jobs running until it is released.
struct Hold(PathBuf);

impl Hold {
    fn input(&self) -> Value {
        json!({ "until": self.0 })
    }

    fn release(&self) {
        fs::write(&self.0, "").unwrap();
    }
}

impl Farm {
    async fn start(nodes: usize, config: &str) -> Farm {
        let mut cluster = Cluster::prepare(nodes, Options::small().with_config(config));
        (0..nodes).for_each(|node| cluster.set_environment(node, vec![port_variable(free_port())]));
        Farm::start_prepared(cluster).await
    }

    async fn start_prepared(mut cluster: Cluster) -> Farm {
        cluster.start_nodes().await;
        observe::all_nodes_lead(&cluster).await;
        observe::healthy(&cluster).await;
        let token = create_token(&cluster, "gpu", "runner on render-*").await;
        Farm { abide: Abide::at(&cluster, 0), cluster, node: 0, token, counter: Cell::new(0) }
    }

    fn next(&self) -> usize {
        self.counter.replace(self.counter.get() + 1)
    }

    fn spawn(&self, what: &str, command: &mut Command) -> Process {
        let name = format!("{what}-{}", self.next());
        Process::start(&name, command, &self.cluster.folder().join(format!("{name}.log"))).unwrap()
    }

    /// `abide run --connect` with its options, and the arguments of `render.js`.
    fn run_command(&self, options: &str, program: &str) -> Command {
        let mut command = Command::new(beside_the_test("abide"));
        let port = free_port().to_string();
        command.args(["run", "--connect"]).args(options.split(' '));
        // Only Linux lets it detect the port.
        if !cfg!(target_os = "linux") {
            command.args(["--port", &port]);
        }
        command.arg("--").arg(node()).arg(service("typescript/render.js")).args(program.split(' '));
        command.env("PORT", port).env("RESTATE_CONNECT_KEY", text(&self.token["connect_key"]));
        command
    }

    fn runner(&self, version: &str, slots: usize) -> Process {
        let options = format!("render-{version} --slots {slots}");
        let program = format!("http2 {version}");
        self.spawn("runner", &mut self.run_command(&options, &program))
    }

    /// Starts `render.js`, or with `python` `render.py`, for a direct deployment. Returns it with its port.
    async fn listening(&self, transport: &str) -> (Process, u16) {
        let port = free_port();
        let mut command = Command::new(node());
        command.arg(service("typescript/render.js")).args([transport, "v1"]).env("PORT", port.to_string());
        if transport == "python" {
            command = Command::new(service("../../conformance/services/python/.venv/bin/python"));
            command.args([
                "-B",
                "-m",
                "hypercorn",
                "render:app",
                "--workers",
                "0",
                "--bind",
                &format!("127.0.0.1:{port}"),
            ]);
            command.current_dir(service("python"));
        }
        let process = self.spawn("service", &mut command);
        observe::listening(&format!("127.0.0.1:{port}")).await;
        (process, port)
    }

    /// The client of the TypeScript SDK, with one tunnel.
    fn client(&self, version: &str, streams: usize) -> Process {
        let mut token = self.token.clone();
        token["tunnel_servers"].as_array_mut().unwrap().truncate(1);
        let mut command = Command::new(node());
        command.arg(service("typescript/render.js")).args(["tunnel", version]).env("TOKEN", token.to_string());
        self.spawn("client", command.env("STREAMS", streams.to_string()))
    }

    /// Sends further requests to this node.
    fn use_node(&mut self, node: usize) {
        self.node = node;
        self.abide = Abide::at(&self.cluster, node);
    }

    /// Waits until `abide runners` lists `count` tunnels in a state, and returns them.
    async fn tunnels(&self, state: &str, count: usize) -> Vec<Value> {
        eventually(&format!("{count} tunnels are {state}"), async || {
            let names = self.abide.json("runners");
            let all = names.iter().flat_map(|name| name["runners"].as_array().unwrap());
            let found: Vec<_> = all.filter(|runner| runner["state"] == state).cloned().collect();
            require(found.len() == count, json!(names).to_string()).map(|()| found)
        })
        .await
    }

    /// Registers `render-v1` when `count` tunnels are ready.
    async fn register(&self, count: usize) {
        self.tunnels("ready", count).await;
        self.abide.prints("services register connect://render-v1");
    }

    fn hold(&self) -> Hold {
        Hold(self.cluster.folder().join(format!("hold-{}", self.next())))
    }

    async fn send(&self, count: usize, input: &Value) -> Vec<Job> {
        let send = async |_| {
            let name = format!("job{}", self.next());
            let mut input = input.clone();
            input["name"] = json!(name);
            Job { id: self.cluster.send(self.node, "Render/job", &input).await, name }
        };
        stream::iter(0..count).map(send).buffered(16).collect().await
    }

    /// Waits until the jobs have succeeded with this version.
    async fn expect_results(&self, jobs: &[Job], version: &str) {
        let results = stream::iter(jobs).for_each_concurrent(16, async |job| {
            let result = self.cluster.attach(self.node, &job.id).await.expect_success();
            assert_eq!(result, format!("{} by {version}", job.name));
        });
        results.await;
    }

    /// Waits until `abide invocations why` explains a job with these words.
    async fn expect_reason(&self, job: &Job, words: &str) {
        eventually(words, async || {
            let why = self.abide.run(&["invocations", "why", &job.id]);
            require(why.stdout.contains(words), why)
        })
        .await;
    }

    /// Sends several megabytes to a handler, which records and returns them.
    async fn expect_large_echo(&self) {
        let large = json!((0..1_000_000).map(|number| number.to_string()).collect::<String>());
        assert!(self.cluster.call(self.node, "Render/echo", &large).await.expect_success() == large);
    }
}

fn port_variable(port: u16) -> (String, String) {
    ("ABIDE_DIAL_IN__BIND_PORT".to_owned(), port.to_string())
}

/// A new cluster enables its features shortly after it starts.
async fn create_token(cluster: &Cluster, name: &str, grant: &str) -> Value {
    let create = ["access", "token", "create", name, "--grant", grant, "--connect-key"];
    eventually("a connect key", async || cluster.try_operator(&create).await).await.remove(0)
}

fn service(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("services").join(path)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

/// The steps that a runner has started: the name of the job, and the number of steps that ran then.
fn steps(runner: &Process) -> Vec<(String, usize)> {
    let output = runner.output();
    let steps = output.lines().filter_map(|line| line.strip_prefix("start ")?.split_once(' '));
    steps.map(|(job, running)| (job.to_owned(), running.parse().unwrap())).collect()
}

/// The process of each attempt that `render.js` has received.
fn attempts(program: &Process) -> Vec<String> {
    program.output().lines().filter_map(|line| line.strip_prefix("attempt at ")).map(str::to_owned).collect()
}

/// The most steps that a runner has run at once.
fn peak(runner: &Process) -> usize {
    steps(runner).into_iter().map(|(_, running)| running).max().unwrap_or_default()
}

async fn until_started(runner: &Process, count: usize) {
    eventually(&format!("{count} steps have started"), async || require(count <= steps(runner).len(), steps(runner)))
        .await;
}

#[track_caller]
fn assert_each_ran_once(jobs: &[Job], runners: &[Process]) {
    let started: Vec<_> = runners.iter().flat_map(steps).collect();
    let runs = jobs.iter().map(|job| (&job.name, started.iter().filter(|(name, _)| *name == job.name).count()));
    assert_eq!(Vec::from_iter(runs.filter(|(_, count)| *count != 1)), []);
}

async fn stop(runner: &mut Process) {
    runner.signal("TERM");
    assert!(runner.wait_for_exit(WITHIN).await, "the runner did not exit after SIGTERM");
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_wait_for_a_runner_without_using_attempts() {
    let options = Options::small().with_config(format!("dial-in.bind-port = 0\n{ONE_ATTEMPT}"));
    let farm = Farm::start_prepared(Cluster::prepare(1, options)).await;
    let mut runner = farm.runner("v1", 1);
    farm.register(1).await;
    // The caller has to yield the only slot.
    assert_eq!(farm.abide.prints(&["call", "Render/delegate", r#"{"name": "inner"}"#]), "\"inner by v1\"");
    stop(&mut runner).await;
    farm.tunnels("ready", 0).await;

    let jobs = farm.send(5, &json!({})).await;
    for job in &jobs {
        farm.expect_reason(job, "waits for a runner of render-v1; the last one left").await;
        let shown = farm.abide.json(&["invocations", "show", &job.id]).remove(0);
        assert!(shown["status"] == "ready" && shown["attempts"].is_null() && shown["failure"].is_null(), "{shown}");
    }
    eventually("an incident has all jobs", async || {
        let found = farm.abide.json("incidents");
        require(found.len() == 1 && found[0]["kind"] == "waiting" && found[0]["count"] == jobs.len(), found)
    })
    .await;
    let incidents = farm.abide.prints("incidents");
    assert!(incidents.contains("no runner of render-v1 is connected"), "{incidents}");
    let status = observe::status(&farm.cluster, 0).await.unwrap();
    assert_eq!(status["status"], "healthy", "{}", status["problems"]);

    let mut runner = farm.runner("v1", 1);
    farm.expect_results(&jobs, "v1").await;
    assert_eq!((steps(&runner).len(), peak(&runner)), (jobs.len(), 1));
    until("the incident ends", async || farm.abide.json("incidents").is_empty()).await;

    farm.cluster.operator("access token revoke gpu").await;
    assert!(runner.wait_for_exit(WITHIN).await, "the runner outlives its token");
    assert!(runner.output().contains("rejects this runner: the token is not valid"), "{}", runner.output());
    farm.tunnels("ready", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_runner_has_a_tunnel_to_each_node_and_repeats_no_step_when_nodes_end() {
    let mut farm = Farm::start(3, "").await;
    let runner = farm.spawn("runner", &mut farm.run_command("render-v1", "http2 v1"));
    farm.register(1).await;
    let hold = farm.hold();
    let mut jobs = farm.send(10, &hold.input()).await;
    until_started(&runner, jobs.len()).await;
    farm.tunnels("ready", 1).await;

    jobs.extend(farm.send(50, &hold.input()).await);
    farm.tunnels("ready", 3).await;
    jobs.extend(farm.send(30, &hold.input()).await);
    until_started(&runner, jobs.len()).await;
    // The runner names its attempts to the holders after half a second.
    tokio::time::sleep(Duration::from_secs(1)).await;
    farm.cluster.terminate(1).await;
    farm.cluster.start_node(1);
    farm.cluster.wait_until_node_serves(1).await;
    observe::healthy(&farm.cluster).await;
    farm.cluster.kill(2);
    hold.release();
    farm.expect_results(&jobs, "v1").await;
    assert_each_ran_once(&jobs, &[runner]);
}
