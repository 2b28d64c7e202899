//! Runs the commands of `abide` against real servers: their effect, their output as text and as JSON, and their errors.

mod commands;
mod input;
mod large_state;
mod lists;
mod nested_calls;
mod pauses;
mod scoped_objects;
pub(crate) mod tokens;
mod values;
mod warnings;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use abide_test_cluster::observe::{eventually, require};
use abide_test_cluster::scripted::{Script, ScriptedEndpoint, output};
use abide_test_cluster::{Api, Cluster, CommandLine, Language, Options, Process, Services, ToolOutput};
use abide_test_cluster::{beside_the_test, free_ports, node};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// How long a state may take to appear. Generous, because tests share few cores.
const WITHIN: Duration = Duration::from_secs(60);
const SLOW: &str = r#"{"amount": 1, "ms": 3600000}"#;

/// The command line for one server.
pub(crate) struct Abide {
    pub(crate) admin: String,
    pub(crate) ingress: String,
}

impl Abide {
    pub(crate) fn at(cluster: &Cluster, node: usize) -> Self {
        let admin = cluster.admin(node);
        let ingress = cluster.ingress(node);
        Self { admin, ingress }
    }

    pub(crate) fn run(&self, arguments: impl CommandLine) -> ToolOutput {
        Command::new(beside_the_test("abide"))
            .args(arguments.words())
            .env("ABIDE_ADMIN_URL", &self.admin)
            .env("ABIDE_INGRESS_URL", &self.ingress)
            .stdin(Stdio::null())
            .output()
            .unwrap()
            .into()
    }

    /// The output of a command that succeeds, without the end of its last line.
    #[track_caller]
    pub(crate) fn prints(&self, arguments: impl CommandLine) -> String {
        let output = self.run(arguments);
        assert_eq!(output.code, Some(0), "{arguments:?}: {}", output.stderr);
        output.stdout.trim_end().to_owned()
    }

    /// The objects that a command prints with `--json`.
    #[track_caller]
    pub(crate) fn json(&self, arguments: impl CommandLine) -> Vec<Value> {
        let arguments = [arguments.words(), vec!["--json"]].concat();
        let text = self.prints(&arguments);
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Checks the exit code and the error of a command, which contains `words` and a hint.
    #[track_caller]
    pub(crate) fn rejects(&self, arguments: impl CommandLine, code: i32, words: &str) {
        let output = self.run(arguments);
        let is_explained = output.stderr.contains(words) && output.stderr.contains("hint: ");
        assert!(output.code == Some(code) && is_explained, "{arguments:?}: {output:?}");
    }

    /// Calls tools of `abide mcp` with the official client. `mcp-client.js` describes the arguments and the reply.
    pub(crate) fn assistant(&self, mode: &str, calls: &Value, options: &[&str]) -> Value {
        let output = Command::new(node())
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("services/typescript/mcp-client.js"))
            .arg(beside_the_test("abide"))
            .args([mode, &calls.to_string()])
            .args(options)
            .env("ABIDE_ADMIN_URL", &self.admin)
            .env("ABIDE_INGRESS_URL", &self.ingress)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Repeats a command until it succeeds.
    async fn succeeds(&self, arguments: impl CommandLine) {
        eventually(&format!("{arguments:?} succeeds"), async || {
            let output = self.run(arguments);
            require(output.is_success(), output.stderr)
        })
        .await;
    }

    /// Waits until an invocation has a status.
    async fn until(&self, id: &str, status: &str) {
        eventually(&format!("{id} is {status}"), async || {
            let shown = self.json(&["invocations", "show", id]).remove(0);
            require(shown["status"] == status, shown)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_work_on_a_cluster() {
    let services = Services::start(Language::Rust).await;
    let mut cluster = Cluster::start(3, Options::small()).await;
    // The nodes are equal, so the two APIs can be on different ones.
    let abide = Abide { admin: cluster.admin(0), ingress: cluster.ingress(1) };
    let registered = abide.prints(&["services", "register", &services.uri()]);
    assert!(registered.contains("RustStore"), "{registered}");
    let listed = abide.json("services");
    assert!(listed.iter().any(|service| service["name"] == "RustFlow"));
    let shown = abide.prints("services show RustStore");
    assert!(shown.contains("RustStore/KEY/slowAdd"), "{shown}");

    calls(&abide).await;
    reasons(&abide).await;
    restarts(&abide).await;
    state(&abide).await;
    schedules(&abide).await;
    tools(&abide);
    errors(&abide);
    without_authorities(&abide);
    cluster.assert_running();
}

async fn calls(abide: &Abide) {
    // The other node learns about the registration a moment later.
    abide.succeeds(&["call", "RustBasics/echo", "\"x\""]).await;
    assert_eq!(abide.prints("call RustStore/a/b/add 2"), "2", "a key can contain slashes");
    let header = ["-H", "x-tenant: acme", "RustBasics/header", "\"x-tenant\""];
    assert_eq!(abide.prints(&[&["call"], &header[..]].concat()), "\"acme\"");
    let key = ["--idempotency-key", "once", "RustStore/idem/add", "1"];
    for _ in 0..2 {
        assert_eq!(abide.prints(&[&["call"], &key[..]].concat()), "1");
    }
    let failing = r#"{"code": 418, "message": "no coffee"}"#;
    abide.rejects(&["call", "RustBasics/failTerminal", failing], 1, "no coffee");
    // A URL in the failure of a handler is the user's text, so it is not masked.
    let failing = r#"{"code": 404, "message": "see http://shop/help?topic=tea"}"#;
    abide.rejects(&["call", "RustBasics/failTerminal", failing], 1, "see http://shop/help?topic=tea");
    let id = abide.prints(&["call", "RustBasics/echo", "\"x\"", "--send"]);
    abide.until(&id, "succeeded").await;
    let rows = abide.json(&["sql", &format!("select target from sys_invocation where id = '{id}'")]);
    assert_eq!(rows, [json!({"target": "RustBasics/echo"})]);
    let latest = abide.json("invocations list --service RustBasics");
    assert!(latest.iter().any(|row| row["id"] == *id), "{latest:?}");
}

async fn reasons(abide: &Abide) {
    let holder = abide.prints(&["call", "RustStore/busy/slowAdd", SLOW, "--send"]);
    abide.until(&holder, "running").await;
    let addition = r#"{"key": "busy", "amount": 1}"#;
    let caller = abide.prints(&["call", "RustBasics/callStore", addition, "--send"]);
    // Three invocations wait for each other, and the last one sleeps.
    let chain = eventually("three links", async || {
        let chain = abide.json(&["invocations", "why", &caller]);
        require(chain.len() == 3, &chain).map(|()| chain)
    })
    .await;
    let causes: Vec<&Value> = chain.iter().map(|link| &link["waits_for"]).collect();
    assert_eq!(causes, ["call", "key", "sleep"]);
    assert_eq!(chain[2]["id"], *holder);
    let sentence = abide.prints(&["invocations", "why", &caller]);
    assert!(sentence.contains("waits for the key 'busy', held by RustStore/busy/slowAdd"), "{sentence}");

    abide.rejects(&["invocations", "cancel", &holder], 1, "not confirmed");
    abide.prints(&["invocations", "cancel", &holder, "--yes"]);
    abide.until(&holder, "cancelled").await;
    abide.until(&caller, "succeeded").await;

    let retried = r#"{"name": "why", "times": 1000}"#;
    let failing = abide.prints(&["call", "RustBasics/failThenSucceed", retried, "--send"]);
    // Between two failures, it runs.
    eventually("it keeps failing", async || {
        let sentence = abide.prints(&["invocations", "why", &failing]);
        require(sentence.contains("keeps failing"), sentence)
    })
    .await;
    abide.prints(&["invocations", "pause", &failing]);
    abide.until(&failing, "paused").await;
    abide.prints(&["invocations", "resume", &failing]);
    abide.prints(&["invocations", "kill", &failing, "--yes"]);
    abide.until(&failing, "killed").await;
    abide.prints(&["invocations", "purge", &failing, "--yes"]);
    abide.rejects(&["invocations", "why", &failing], 1, "does not exist");
}

async fn restarts(abide: &Abide) {
    let first = abide.prints(&["call", "RustBasics/steps", "\"s\"", "--send"]);
    abide.until(&first, "succeeded").await;
    let steps = |id: &str| -> Vec<(String, String)> {
        let shown = abide.json(&["invocations", "show", id]).remove(0);
        let steps = shown["steps"].as_array().unwrap().iter();
        let steps = steps.filter(|step| step["kind"] == "Run");
        steps.map(|step| (step["name"].to_string(), step["begin"].to_string())).collect()
    };
    let second = abide.prints(&["invocations", "restart", &first, "--from", "step-2"]);
    assert_ne!(first, second);
    abide.until(&second, "succeeded").await;
    let old = steps(&first);
    let new = steps(&second);
    assert_eq!((old.len(), new.len()), (3, 3), "{old:?} {new:?}");
    abide.rejects(&["invocations", "restart", &first, "--from", "step-9"], 1, "step 'step-9' does not exist");
}

async fn state(abide: &Abide) {
    let get = "state get RustStore s count";
    abide.prints("call RustStore/s/add 3");
    assert_eq!(abide.prints(get), "3");
    abide.prints("state set RustStore s count 10");
    assert_eq!(abide.prints("call RustStore/s/add 1"), "11");
    assert_eq!(abide.json("state get RustStore s"), [json!({"name": "count", "value": 11})]);
    let keys = abide.json("state get RustStore");
    assert!(keys.iter().any(|row| row["key"] == "s"), "{keys:?}");
    abide.rejects("state clear RustStore s", 1, "not confirmed");
    abide.prints("state clear RustStore s --yes");
    assert_eq!(abide.prints("state get RustStore s"), "");
    abide.rejects(get, 1, "does not exist");
}

async fn schedules(abide: &Abide) {
    let set = ["schedules", "set", "add", "RustStore/scheduled/add", "1"];
    let hourly = [&set[..], &["--interval", "1h"]].concat();
    // Schedules are enabled shortly after all nodes have joined.
    abide.succeeds(&hourly).await;
    let shown = abide.json("schedules show add").remove(0);
    assert_eq!(shown["next_times"].as_array().unwrap().len(), 10, "{shown}");
    let run = abide.prints("schedules trigger add");
    abide.until(&run, "succeeded").await;
    assert_eq!(abide.prints("call RustStore/scheduled/add 1"), "2");
    let new_year = ["--from", "2026-01-01T00:00:00Z", "--until", "2026-01-01T02:00:00Z"];
    abide.prints(&[&["schedules", "backfill", "add"], &new_year[..]].concat());
    eventually("three runs have succeeded", async || {
        let shown = abide.json("schedules show add").remove(0);
        let runs = shown["history"].as_array().into_iter().flatten();
        let succeeded = runs.filter(|run| run["status"] == "succeeded");
        require(succeeded.count() == 3, &shown)
    })
    .await;
    assert_eq!(abide.prints("call RustStore/scheduled/add 1"), "6");
    abide.prints("schedules pause add --note holiday");
    let listed = abide.prints("schedules");
    assert!(listed.contains("paused") && listed.contains("holiday"));
    abide.prints("schedules resume add");
    let zone_after = |options: &str| {
        let command = format!("schedules set add RustStore/scheduled/add {options}");
        abide.json(&command).remove(0)["time_zone"].clone()
    };
    assert_eq!(zone_after("--cron @yearly --time-zone Asia/Tokyo"), "Asia/Tokyo");
    assert_eq!(zone_after("--cron @monthly"), "Asia/Tokyo");
    assert_eq!(zone_after("-H authorization:secret"), "Asia/Tokyo");
    assert_eq!(zone_after("--time-zone Europe/Rome"), "Europe/Rome");
    assert!(abide.json("schedules show add")[0]["headers"]["authorization"].is_string());
    abide.rejects("schedules set new RustStore/scheduled/add 1", 2, "needs its times");
    assert!(zone_after("1 --cron @monthly --reset").is_null());
    abide.prints(&hourly);

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("schedules.toml");
    let apply = ["schedules", "apply", "-f", file.to_str().unwrap()];
    let report = "[report]\nservice = 'RustBasics'\nhandler = 'echo'\npayload = 'x'\n";
    std::fs::write(&file, format!("{report}cron = ['@daily']")).unwrap();
    assert_eq!(abide.prints(&apply), "created report");
    assert_eq!(abide.prints(&apply), "");
    std::fs::write(&file, format!("{report}interval = '90s'")).unwrap();
    let prune = [&apply[..], &["--prune"]].concat();
    abide.rejects(&prune, 1, "not confirmed");
    let update = "report\n  cron: [\"@daily\"] → none\n  interval: none → \"1m 30s\"\n";
    let planned = abide.prints(&[&prune[..], &["--dry-run"]].concat());
    assert_eq!(planned, format!("update {update}delete add"));
    let done = abide.prints(&[&prune[..], &["--yes"]].concat());
    assert_eq!(done, format!("updated {update}deleted add"));
    std::fs::write(&file, format!("{report}every = '90s'")).unwrap();
    abide.rejects(&apply, 1, "schedules.toml:5: schedule 'report': ");
    std::fs::write(&file, format!("# Nightly\r\n{report}cron = '0 25 * * *'")).unwrap();
    let refused = abide.run(&apply).stderr;
    assert!(refused.contains("schedules.toml:6: "), "{refused}");
    std::fs::write(&file, format!("{report}time-zone = 'Mars'\ncron = '@daily'")).unwrap();
    let refused = abide.run(&apply).stderr;
    assert!(refused.contains("schedules.toml:5: "), "{refused}");
    abide.prints("schedules delete report --yes");
    abide.rejects("schedules show report", 1, "does not exist");
}

/// Calls the tools with the official client of the Model Context Protocol, in its versions with and without a
/// handshake.
fn tools(abide: &Abide) {
    let call = json!(["call_handler", {"handler": "RustBasics/echo", "input": "hi"}]);
    let count = json!(["query", {"sql": "select count(*) as count from sys_service"}]);
    let deletion = json!(["query", {"sql": "delete from state"}]);
    for mode in ["legacy", "2026-07-28"] {
        let calls = json!([["list_services", {}], count, deletion, call, ["list_invocations", {"limit": "1"}]]);
        let reply = abide.assistant(mode, &calls, &[]);
        let tools = reply["tools"].as_array().unwrap();
        assert!(tools.contains(&json!("explain_invocation")), "{tools:?}");
        assert!(!tools.contains(&json!("call_handler")), "{tools:?}");
        let results = reply["results"].as_array().unwrap();
        let failed: Vec<bool> = results.iter().map(|result| result["isError"] == true).collect();
        assert_eq!(failed, [false, false, true, true, false], "{mode}: {results:?}");
        assert!(results[4]["notes"].to_string().contains("showing 1 of"), "{results:?}");
        assert!(results[0]["text"].as_str().unwrap().contains("RustStore"));

        let reply = abide.assistant(mode, &json!([call]), &["--allow-changes"]);
        let text = reply["results"][0]["text"].as_str().unwrap();
        assert!(text.contains(r#""result":"hi""#), "{mode}: {text}");
    }

    // A command that would ask in a terminal must not wait for stdin, which the protocol uses.
    let id = abide.prints(&["call", "RustBasics/echo", "\"later\"", "--send", "--delay", "1h"]);
    let reply = abide.assistant("legacy", &json!([["cancel_invocation", {"id": id}]]), &["--allow-changes"]);
    assert_eq!(reply["results"][0]["isError"], false, "{reply}");
}

fn errors(abide: &Abide) {
    abide.rejects("call Nope/x", 1, "Nope");
    abide.rejects("call RustBasics/echo Ada", 2, "invalid JSON");
    abide.rejects("services show Nope", 1, "does not exist");
    abide.rejects("services register http://127.0.0.1:1", 1, "META0003");
    // A server that answers needs no advice on how to reach it.
    let wrong_path = abide.run(&["services", "register", &format!("{}/nope", abide.admin)]).stderr;
    assert!(wrong_path.contains("includes the path") && !wrong_path.contains("can reach"), "{wrong_path}");
    abide.rejects("invocations cancel inv_x --yes", 1, "inv");
    abide.rejects(&["sql", "select * from nope"], 1, "nope");
    let nowhere = Abide { admin: "http://127.0.0.1:1".to_owned(), ingress: "http://127.0.0.1:1".to_owned() };
    nowhere.rejects("services", 1, "cannot connect to the admin API");
    nowhere.rejects("call A/b", 1, "cannot connect to the ingress");
}

/// Small container images have no certificate authorities.
fn without_authorities(abide: &Abide) {
    let empty = tempfile::tempdir().unwrap();
    // The command does not use the ingress, but its client must be ready for it.
    for ingress in [abide.ingress.as_str(), "https://127.0.0.1:1"] {
        let mut command = Command::new(beside_the_test("abide"));
        command.args(["services", "--admin", &abide.admin, "--ingress", ingress]);
        command.env("SSL_CERT_FILE", "/dev/null").env("SSL_CERT_DIR", empty.path());
        let output = ToolOutput::from(command.output().unwrap());
        assert!(output.stdout.contains("RustStore"), "{ingress}: {output:?}");
    }
}

/// A port whose connections go to one endpoint after another, like a service that restarts with other code.
struct Restartable {
    address: SocketAddr,
    target: Arc<Mutex<String>>,
    connections: Arc<Mutex<JoinSet<()>>>,
    _accepting: JoinSet<()>,
}

impl Restartable {
    async fn start(uri: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let target = Arc::new(Mutex::new(host(uri)));
        let connections = Arc::new(Mutex::new(JoinSet::new()));
        let mut accepting = JoinSet::new();
        let to = Arc::clone(&target);
        let open = Arc::clone(&connections);
        accepting.spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let target = to.lock().unwrap().clone();
                open.lock().unwrap().spawn(async move {
                    if let Ok(mut server) = TcpStream::connect(target).await {
                        let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
                    }
                });
            }
        });
        Self { address, target, connections, _accepting: accepting }
    }

    fn restart_as(&self, uri: &str) {
        *self.target.lock().unwrap() = host(uri);
        self.connections.lock().unwrap().abort_all();
    }
}

fn host(uri: &str) -> String {
    uri.trim_start_matches("http://").to_owned()
}

/// Waits for an event of `abide dev --json`.
async fn event(process: &mut Process, wanted: &[(&str, &str)]) -> Value {
    let find = |line: &str| {
        let event: Value = serde_json::from_str(line).ok()?;
        let has = |(field, words): &(&str, &str)| event[*field].to_string().contains(words);
        wanted.iter().all(has).then_some(event)
    };
    process.wait_for_line(&format!("{wanted:?}"), find).await
}

fn dev(folder: &Path, ports: u16, service: SocketAddr) -> Process {
    let port = |index: u16| (ports + index).to_string();
    let mut command = Command::new(beside_the_test("abide"));
    command
        .args(["dev", &service.to_string(), "--json"])
        .args(["--ingress-port", &port(0), "--admin-port", &port(1)])
        .args(["--node-port", &port(2)])
        .env("TMPDIR", folder);
    if let Ok(server) = std::env::var("ABIDE_TEST_SERVER") {
        command.env("ABIDE_BIN", Path::new(&server).parent().unwrap());
    }
    Process::start("abide dev", &mut command, &folder.join("events")).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_service_is_registered_again_and_its_calls_are_printed() {
    let folder = tempfile::tempdir().unwrap();
    let services = Services::start(Language::Rust).await;
    let service = Restartable::start(&services.uri()).await;
    let mut process = dev(folder.path(), free_ports(3), service.address);
    let ready = event(&mut process, &[("event", "ready")]).await;
    event(&mut process, &[("services", "RustBasics")]).await;

    let ingress = ready["ingress"].as_str().unwrap();
    let api = Api::default();
    let call = async |target: &str, input: Value| api.post(&format!("{ingress}/{target}"), &input).await;
    let answer = call("RustBasics/echo", json!("hi")).await;
    assert_eq!(answer.expect_success(), "hi");
    let done = [("target", "RustBasics/echo"), ("status", "succeeded")];
    event(&mut process, &done).await;
    let failing = json!({"name": "dev", "times": 1000});
    call("RustBasics/failThenSucceed/send", failing).await;
    event(&mut process, &[("failure", "OnPurpose")]).await;

    let scripts = BTreeMap::from([("run".to_owned(), Script::send([output("1")]))]);
    let changed = ScriptedEndpoint::start("Changed", scripts).await.unwrap();
    service.restart_as(&changed.uri());
    event(&mut process, &[("event", "registered"), ("services", "Changed")]).await;

    process.signal("TERM");
    assert!(process.wait_for_exit(WITHIN).await);
    let left = std::fs::read_dir(folder.path()).unwrap().count();
    assert_eq!(left, 1, "only the events are left");
}

#[tokio::test]
async fn a_port_in_use_is_reported_with_the_option_that_changes_it() {
    let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let abide = Abide { admin: "http://127.0.0.1:1".to_owned(), ingress: "http://127.0.0.1:1".to_owned() };
    abide.rejects(&["dev", "--ingress-port", &port], 1, "--ingress-port");
}
