//! Many rules, schedules and other things that users add: the sizes of `docs/reference/capacity.md`.
//!
//! Each test fills one node with 512 MiB and the default partitions, kills it, and uses the things after its restart. It
//! prints the peaks of memory for that page. Start at [`Trial`].

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use abide_test_cluster::observe::{self, eventually, require, until};
use abide_test_cluster::usage::{cpu_seconds, memory_mib};
use abide_test_cluster::{Answer, Cluster, Options, Process, ToolOutput, beside_the_test, free_port, node};
use futures::stream::{self, StreamExt as _};
use http::Method;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::abide::Abide;

const MEMORY_MIB: u64 = 512;
/// The file whose creation ends the steps that hold.
const RELEASE: &str = "release";

/// A node, and the services of `capacity.js`.
struct Trial {
    services: Process,
    cluster: Cluster,
}

impl Trial {
    async fn start() -> Trial {
        let config = format!("memory-limit = \"{MEMORY_MIB}MiB\"\ndial-in.bind-port = {}", free_port());
        let options = Options { partitions: None, ..Options::small() };
        let cluster = Cluster::start(1, options.with_config(config).without_invariants()).await;
        let (services, uri) = serve(&cluster, "services", &[]).await;
        cluster.register(&uri).await;
        // A new cluster enables its features shortly after it starts.
        cluster.configure(Method::PUT, "/api/v1/state/Store/other/entry", &json!(1)).await;
        let trial = Trial { services, cluster };
        trial.check_memory("empty");
        trial
    }

    fn check_memory(&self, when: &str) {
        let process = self.cluster.id(0).unwrap();
        let peak = memory_mib(process, "VmHWM");
        println!("{when}: the node has needed {peak} MiB, and {:.1} s of CPU", cpu_seconds(process));
        assert!((1..=MEMORY_MIB).contains(&peak), "{when}: the node has needed {peak} MiB");
    }

    async fn restart(&mut self) {
        self.check_memory("before the restart");
        self.cluster.kill_and_restart(0).await;
    }

    async fn finish(self) {
        eventually("the cluster is healthy", async || {
            let status = observe::status(&self.cluster, 0).await?;
            require(status["status"] == "healthy", &status["problems"])
        })
        .await;
        self.echo("Work/echo").await;
        self.check_memory("after the restart");
    }

    async fn echo(&self, target: &str) {
        assert_eq!(self.cluster.call(0, target, &json!(target)).await.expect_success(), target);
    }

    async fn list(&self, path: &str, field: &str) -> Vec<Value> {
        let mut body = self.cluster.ask(0, Method::GET, path, &Value::Null).await.expect_success();
        serde_json::from_value(body[field].take()).unwrap()
    }

    async fn wait_for_rows(&self, rows: &str, count: usize) {
        observe::wait_for(&self.cluster, 0, &format!("select count(*) as found from {rows}"), count).await;
    }

    async fn change_rules(&self, rules: impl IntoIterator<Item = Value>) -> Answer {
        self.cluster.ask(0, Method::PATCH, "/limits/rules", &Value::from_iter(rules)).await
    }

    /// The number of steps that have begun to hold.
    fn holding(&self) -> usize {
        self.services.output().matches("holding").count()
    }

    fn release(&self) {
        fs::write(self.cluster.folder().join(RELEASE), "").unwrap();
    }

    async fn document(&self, key: &str) -> Value {
        self.cluster.operator(&["metadata", "get", key, "--linearizable"]).await[0]["value"].take()
    }

    /// Writes a document of the metadata at once. It stands for thousands of commands, which would be too slow.
    fn put_document(&self, key: &str, value: &Value) {
        let path = self.cluster.folder().join("document.json");
        fs::write(&path, value.to_string()).unwrap();
        let mut command = Command::new(beside_the_test("abidectl"));
        command.args(["--address", &format!("http://{}", self.cluster.node_address(0))]);
        command.args(["metadata", "put", "--key", key, "--value", "-", "--yes", "--json"]);
        let output = ToolOutput::from(command.stdin(File::open(path).unwrap()).output().unwrap());
        assert!(output.is_success(), "{:?}", Vec::from_iter(output.stderr.lines().rev().take(2)));
    }
}

/// Starts `capacity.js`, and returns it with its URI.
async fn serve(cluster: &Cluster, name: &str, variables: &[(&str, String)]) -> (Process, String) {
    let mut command = Command::new(node());
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("services/typescript/capacity.js"));
    command.arg(cluster.folder().join(RELEASE));
    command.env("RESTATE_LOGGING", "ERROR").envs(variables.iter().cloned());
    let mut process = Process::start(name, &mut command, &cluster.folder().join(format!("{name}.log"))).unwrap();
    let port = process.announced_port().await;
    (process, format!("http://127.0.0.1:{port}"))
}

/// Runs an action for each number below `count`, several at a time.
async fn repeat<T>(count: usize, action: impl AsyncFn(usize) -> T) -> Vec<T> {
    stream::iter(0..count).map(|number| action(number)).buffered(32).collect().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_serves_300_services_with_3_000_handlers() {
    const SERVICES: usize = 300;
    let mut trial = Trial::start().await;
    let (_application, uri) = serve(&trial.cluster, "application", &[("SERVICES", SERVICES.to_string())]).await;
    trial.cluster.register(&uri).await;
    let use_all = async |trial: &Trial| {
        let call = async |number| trial.echo(&format!("Service{}/handle{}", number / 10, number % 10)).await;
        repeat(10 * SERVICES, call).await;
        assert_eq!(trial.list("/services", "services").await.len(), SERVICES + 2);
        assert!(observe::metric(&trial.cluster, 0, "restate_ingress_requests_total").await >= 3000.0);
    };
    use_all(&trial).await;
    trial.restart().await;
    use_all(&trial).await;
    trial.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_applies_20_000_rules() {
    const RULES: usize = 20_000;
    let mut trial = Trial::start().await;
    let pause = |tenant: usize, paused: bool| json!({"pattern": format!("tenant-{tenant}"), "paused": paused});
    let limit = |tenant: usize| json!({"pattern": format!("tenant-{tenant}"), "limits": {"concurrency": 5}});
    for (paused, left) in [(true, RULES), (false, 0)] {
        trial.change_rules((0..RULES).map(|tenant| pause(tenant, paused))).await.expect_success();
        trial.wait_for_rows("sys_rules", left).await;
    }
    trial.change_rules((0..3 * RULES).map(limit)).await.expect_status(413);
    trial.change_rules((0..RULES).map(limit)).await.expect_success();
    for tenant in 0..30 {
        trial.change_rules([pause(tenant, true)]).await.expect_success();
    }
    trial.restart().await;

    trial.wait_for_rows("sys_rules", RULES).await;
    let held = trial.cluster.call(0, "restate/scope/tenant-0/send/Work/echo", &json!(1)).await.expect_success();
    repeat(1000, async |tenant| trial.echo(&format!("restate/scope/tenant-{}/call/Work/echo", 100 + tenant)).await)
        .await;
    trial.wait_for_rows("sys_rules where num_waiting = 1", 1).await;
    trial.change_rules([pause(0, false)]).await.expect_success();
    assert_eq!(trial.cluster.attach(0, held["invocationId"].as_str().unwrap()).await.expect_success(), 1);
    trial.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_changes_of_rules_all_succeed() {
    const CLIENTS: usize = 100;
    let trial = Trial::start().await;
    let limit = |tenant: usize| json!({"pattern": format!("tenant-{tenant}"), "limits": {"concurrency": 5}});
    let changes = (0..CLIENTS).map(|tenant| trial.change_rules([limit(tenant)]));
    for answer in futures::future::join_all(changes).await {
        answer.expect_success();
    }
    trial.wait_for_rows("sys_rules", CLIENTS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limit_of_rules_is_announced_and_its_advice_makes_room() {
    let mut trial = Trial::start().await;
    let description = "x".repeat(1_900_000);
    let rule = |tenant: usize| json!({"pattern": format!("tenant-{tenant}"), "limits": {"concurrency": 5}, "description": description});
    for tenant in 0..8 {
        trial.change_rules([rule(tenant)]).await.expect_success();
    }
    let notice = observe::problem(&trial.cluster, 0, "rules-near-limit").await;
    assert_eq!(notice["advice"], "remove rules with `abide limits delete`");
    let refused = trial.change_rules([rule(8)]).await.expect_status(409).json();
    assert_eq!(refused["code"], "limit-reached");
    trial.restart().await;

    trial.wait_for_rows("sys_rules", 8).await;
    Abide::at(&trial.cluster, 0).prints("limits delete tenant-0 --yes");
    trial.change_rules([rule(8)]).await.expect_success();
    trial.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_runs_10_000_schedules() {
    const SCHEDULES: usize = 10_000;
    let mut trial = Trial::start().await;
    let create = async |number: usize| {
        let offset = format!("{}s", number % 3600);
        let payload = "x".repeat(1000);
        let body =
            json!({"service": "Work", "handler": "echo", "interval": "1h", "offset": offset, "payload": payload});
        trial.cluster.configure(Method::PUT, &format!("/schedules/report-{number}"), &body).await;
    };
    repeat(SCHEDULES, create).await;
    trial.restart().await;

    assert_eq!(trial.list("/schedules", "schedules").await.len(), SCHEDULES);
    trial.wait_for_rows("sys_schedules", SCHEDULES).await;
    let succeeded = "from sys_invocation where completion_result = 'success'";
    let before = trial.cluster.query(0, &format!("select id {succeeded}")).await.len();
    observe::wait_for(&trial.cluster, 0, &format!("select count(*) > {before} + 10 as found {succeeded}"), true).await;
    trial.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_are_refused_at_their_limit_until_expired_ones_are_pruned() {
    let mut trial = Trial::start().await;
    let create = |name: &str| format!("access token create {name} --grant developer --days 90");
    trial.cluster.operator(&create("pipeline-00000")).await;
    let first = trial.document("access").await["tokens"][0].take();
    let count = ((4 << 20) - 100) / (first.to_string().len() + 1);
    let token = |number: usize| {
        let mut token = first.clone();
        token["name"] = json!(format!("pipeline-{number:05}"));
        token["sha256"] = json!(format!("{number:064x}"));
        if number < 1000 {
            token["expires_at_ms"] = first["created_at_ms"].clone();
        }
        token
    };
    trial.put_document("access", &json!({"tokens": Value::from_iter((0..count).map(token))}));
    println!("{count} tokens fit");
    trial.restart().await;

    let another = create(&"x".repeat(200));
    let refusal = trial.cluster.try_operator(&another).await.unwrap_err();
    assert!(refusal.contains("exceed 4 MiB") && refusal.contains("`abidectl access token prune`"), "{refusal}");
    assert_eq!(trial.cluster.operator("access token prune").await.len(), 1000);
    trial.cluster.operator(&another).await;
    assert_eq!(trial.cluster.operator("access token list").await.len(), count - 1000 + 1);
    trial.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_joins_after_5_000_were_removed() {
    const REMOVED: usize = 5000;
    let mut trial = Trial::start().await;
    let visit = async |cluster: &mut Cluster| {
        let node = cluster.prepare_node();
        cluster.set_environment(
            node,
            vec![
                ("ABIDE_ROLES".to_owned(), r#"["http-ingress"]"#.to_owned()),
                ("ABIDE_DIAL_IN__BIND_PORT".to_owned(), free_port().to_string()),
            ],
        );
        cluster.start_node(node);
        cluster.wait_until_node_serves(node).await;
        eventually("the new node serves", async || cluster.call(node, "Work/echo", &json!(1)).await.success()).await;
        cluster.terminate(node).await;
        observe::succeeds(cluster, 0, &["nodes", "remove", cluster.name(node), "--yes"]).await;
    };
    visit(&mut trial.cluster).await;
    let mut nodes = trial.document("nodes").await;
    let mut removed = nodes["nodes"]["2"].clone();
    assert!(removed["state"] == "removed" && removed.to_string().len() < 300, "{removed}");
    for id in 2..2 + REMOVED {
        removed["name"] = json!(format!("ingress-{id}"));
        nodes["nodes"][id.to_string()] = removed.clone();
    }
    nodes["next_id"] = json!(2 + REMOVED);
    trial.put_document("nodes", &nodes);
    trial.restart().await;
    visit(&mut trial.cluster).await;
    trial.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_holds_500_runners() {
    const RUNNERS: usize = 500;
    let mut trial = Trial::start().await;
    let create = ["access", "token", "create", "work", "--grant", "runner on work", "--connect-key"];
    let token = eventually("a connect key", async || trial.cluster.try_operator(&create).await).await.remove(0);
    let variables = [("RUNNERS", RUNNERS.to_string()), ("TOKEN", token.to_string())];
    let _runners = serve(&trial.cluster, "runners", &variables).await;
    let all_connect = async |cluster: &Cluster| {
        eventually("all runners are ready", async || {
            let names = Abide::at(cluster, 0).json("runners");
            let runners = names.iter().flat_map(|name| name["runners"].as_array().unwrap());
            let ready = runners.filter(|runner| runner["state"] == "ready").count();
            require(ready == RUNNERS, ready)
        })
        .await;
    };
    all_connect(&trial.cluster).await;
    trial.cluster.register("connect://work").await;
    trial.restart().await;
    all_connect(&trial.cluster).await;
    repeat(2000, async |_| trial.echo("Work/echo").await).await;
    trial.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_has_3_000_waiting_clients_and_2_500_running_attempts() {
    // With a hard limit of 10,240 open files, the node has room for only a few more.
    const CLIENTS: usize = 3000;
    const INVOCATIONS: usize = 5000;
    const RUNNING: usize = 2500;
    let mut trial = Trial::start().await;
    let input = json!("x".repeat(1000));
    let ids = repeat(INVOCATIONS, async |_| trial.cluster.send(0, "Work/hold", &input).await).await;
    until("the attempts run", async || trial.holding() >= RUNNING).await;
    trial.check_memory("without clients");
    trial.cluster.kill(0);
    let before = trial.holding();
    trial.cluster.start_nodes().await;
    until("the attempts run again", async || trial.holding() >= before + RUNNING).await;

    let address = trial.cluster.ingress(0).replace("http://", "");
    let mut clients = Vec::new();
    for id in &ids[INVOCATIONS - CLIENTS..] {
        let mut client = TcpStream::connect(&address).await.unwrap();
        let request =
            format!("GET /restate/invocation/{id}/attach HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
        client.write_all(request.as_bytes()).await.unwrap();
        clients.push(client);
    }
    eventually("all clients wait", async || {
        let waiting = observe::metric(&trial.cluster, 0, "abide_ingress_requests_in_progress").await;
        require(waiting >= CLIENTS as f64, waiting)
    })
    .await;
    trial.echo("Work/echo").await;
    trial.release();
    for mut client in clients {
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 200") && response.ends_with("true"), "{response}");
    }
    trial.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_journal_and_a_state_have_100_000_entries() {
    const ENTRIES: usize = 100_000;
    let mut trial = Trial::start().await;
    let id = trial.cluster.send(0, "Store/large/fill", &json!(ENTRIES)).await;
    let last = format!("{}/api/v1/state/Store/large/entry{}", trial.cluster.admin(0), ENTRIES - 1);
    observe::responds(&last, 200).await;
    trial.restart().await;

    trial.release();
    observe::invocation(&trial.cluster, &id, "completed").await;
    assert_eq!(trial.cluster.attach(0, &id).await.expect_success(), true);
    assert_eq!(trial.cluster.call(0, "Store/large/get", &json!(ENTRIES - 1)).await.expect_success(), "x".repeat(100));
    assert_eq!(trial.cluster.call(0, "Store/large/count", &Value::Null).await.expect_success(), ENTRIES);
    trial.wait_for_rows("state where service_key = 'large'", ENTRIES).await;
    trial.finish().await;
}
