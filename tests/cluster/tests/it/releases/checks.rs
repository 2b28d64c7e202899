//! Checks builds before a deploy at one URL, and follows the advice after an unsafe one.

use std::fs;
use std::process::Command;
use std::time::Duration;

use abide_test_cluster::observe::{self, until};
use abide_test_cluster::{Api, Certificates, Cluster, Options, Process, ToolOutput, beside_the_test, free_port, node};
use http::Method;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use crate::abide::Abide;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/services/typescript/edits.js");
const DIFFERENCE: &str = "step 1 is Run 'charge', but the handler has Run 'screen' here";

/// A node, and the services of `edits.js` at one URL.
struct Production {
    cluster: Cluster,
    abide: Abide,
    services: Process,
    url: String,
}

impl Production {
    async fn start() -> Self {
        Self::on(Cluster::start(1, Options::small()).await).await
    }

    async fn on(cluster: Cluster) -> Self {
        let mut command = Command::new(node());
        command.arg(SCRIPT).env("DEPLOYED", cluster.folder().join("deployed")).env("PORT", "0");
        let mut services = Process::start("the services", &mut command, &cluster.folder().join("edits.log")).unwrap();
        let url = format!("http://127.0.0.1:{}/live", services.announced_port().await);
        let production = Self { abide: Abide::at(&cluster, 0), cluster, services, url };
        production.deploy("first");
        production
    }

    fn roll_out(&self, edit: &str) {
        fs::write(self.cluster.folder().join("deployed"), edit).unwrap();
    }

    fn deploy(&self, edit: &str) {
        self.roll_out(edit);
        self.abide.prints(&["services", "register", &self.url, "--force"]);
    }

    /// Sends a call, and waits until it has suspended.
    async fn begin(&self, target: &str, order: &str) -> String {
        let id = self.cluster.send(0, target, &json!(order)).await;
        self.reaches(&id, "suspended").await;
        id
    }

    async fn reaches(&self, id: &str, status: &str) {
        observe::shown(&self.cluster, &format!("/invocations/{id}"), |shown: &Value| shown["status"] == status).await;
    }

    fn check_build(&self, edit: &str, options: &[&str]) -> ToolOutput {
        let node = node();
        let command = ["--", node.to_str().unwrap(), SCRIPT, edit];
        self.abide.run(&[&["deployments", "check", "--unfinished-only"], options, &command].concat())
    }

    /// The steps that have run for an order.
    fn effects(&self, order: &str) -> Vec<String> {
        let output = self.services.output();
        let effects = output.lines().filter_map(|line| line.strip_prefix("ran ")?.split_once(' '));
        effects.filter(|(_, of)| *of == order).map(|(step, _)| step.to_owned()).collect()
    }
}

#[track_caller]
fn assert_says(output: &ToolOutput, code: i32, texts: &[&str]) {
    assert_eq!(output.code, Some(code), "{output:?}");
    for text in texts {
        assert!(output.stdout.contains(text) || output.stderr.contains(text), "no '{text}' in {output:?}");
    }
}

async fn listens(port: u16) -> bool {
    TcpStream::connect(("127.0.0.1", port)).await.is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_gets_the_verdicts_of_a_deployment() {
    let production = Production::start().await;
    production.begin("Order/buy", "a").await;
    production.begin("Expense/approve", "b").await;
    for (edit, code, text) in [
        ("http1", 0, "2 compatible, 0 incompatible, 0 unknown"),
        ("inserted", 1, DIFFERENCE),
        ("throwing", 1, "Order/buy unknown: the handler failed: [500] cannot read the receipt"),
    ] {
        let of_build = production.check_build(edit, &[]);
        assert_says(&of_build, code, &["checking 2 invocations", text]);
        production.deploy(edit);
        let of_deployment = production.abide.run(&["deployments", "check", &production.url]);
        assert_says(&of_deployment, code, &[text]);
        assert_eq!(of_deployment.stdout.lines().last(), of_build.stdout.lines().last());
    }
    let dropped = ["drops these handlers: Expense/approve", "1 invocation of Expense/approve incompatible"];
    assert_says(&production.check_build("dropped", &[]), 1, &dropped);
    production.roll_out("dropped");
    let registered = production.abide.run(&["services", "register", &production.url, "--force"]);
    let advice = registered.stderr.split('`').find_map(|part| part.strip_prefix("abide ")).unwrap();
    assert_says(&production.abide.run(advice), 1, &["1 invocation of Expense/approve incompatible"]);
    assert_eq!(production.abide.json("deployments").len(), 1);
    assert_eq!(production.effects("a"), ["charge"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_command_names_the_same_doubts() {
    let production = Production::start().await;
    let Production { abide, url, .. } = &production;
    let id = production.begin("Expense/approve", "a").await;
    let export = production.cluster.folder().join("export.json");
    fs::write(&export, abide.prints(&["invocations", "export", &id])).unwrap();
    let standby = url.replace("live", "first");
    abide.prints(&["services", "register", &standby, "--standby"]);
    abide.prints(&["invocations", "pause", &id]);
    let doubts = ["ctx.rand", "an awakeable or a signal: Expense/approve", "unnamed steps: Expense/approve"];
    for output in [
        production.check_build("first", &[]),
        abide.run(&["deployments", "check", url]),
        abide.run(&["deployments", "move", url, "--to", &standby, "--force", "--dry-run"]),
        abide.run(&["invocations", "replay", export.to_str().unwrap(), "--at", url]),
        abide.run(&["invocations", "resume", &id, "--deployment", &standby, "--check"]),
    ] {
        assert_says(&output, 0, &doubts);
        assert_eq!(output.stderr.matches("ctx.rand").count(), 1, "{output:?}");
    }
    abide.prints(&["invocations", "kill", &id, "--yes"]);
    let plan = abide.run(&["invocations", "restart", &id, "--repair", "--accept", "cancelled", "--dry-run"]);
    assert!(plan.stderr.contains("unnamed steps: Expense/approve"), "{plan:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_warns_of_edits_on_the_same_deployment() {
    let production = Production::start().await;
    let abide = &production.abide;
    let id = production.begin("Expense/approve", "a").await;
    let is_quiet = |arguments: &[&str]| {
        let output = abide.run(&[&["invocations"], arguments].concat());
        assert!(output.is_success(), "{output:?}");
        assert!(!output.stderr.contains("no check can see") && !output.stderr.contains("unnamed steps"), "{output:?}");
    };
    for check in [&[][..], &["--check"]] {
        abide.prints(&["invocations", "pause", &id]);
        is_quiet(&[&["resume", &id, "--deployment", "latest"], check].concat());
    }
    abide.prints(&["invocations", "kill", &id, "--yes"]);
    is_quiet(&["restart", &id, "--repair", "--accept", "cancelled", "--yes"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_that_cannot_be_checked_is_explained_and_stopped() {
    let production = Production::start().await;
    production.begin("Order/buy", "a").await;
    let port = free_port();
    for (edit, text) in [
        ("signed", "without its identity keys"),
        ("old-sdk", "untested with its SDK 'restate-sdk-typescript/1.9.0'"),
        ("crashing", "the build exited with code 3"),
    ] {
        assert_says(&production.check_build(edit, &["--port", &port.to_string()]), 1, &[text]);
        assert!(!listens(port).await, "{edit}");
    }
    for usage in ["deployments check", "deployments check URL -- true"] {
        assert_eq!(production.abide.run(usage).code, Some(2), "{usage}");
    }
    let silent = "require('net').createServer(() => {}).listen(process.env.PORT, '127.0.0.1')";
    for signal in ["TERM", "KILL"] {
        let mut command = Command::new(beside_the_test("abide"));
        command.args(["--admin", &production.abide.admin, "deployments", "check", "--port", &port.to_string(), "--"]);
        command.arg(node()).args(["-e", silent]);
        let check = Process::start("the check", &mut command, &production.cluster.folder().join("check.log")).unwrap();
        until("the build listens", async || listens(port).await).await;
        assert_says(&production.check_build("first", &["--port", &port.to_string()]), 1, &["another program listens"]);
        check.signal(signal);
        until("the build has stopped", async || !listens(port).await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_difference_after_a_secret_header_is_unchecked() {
    let production = Production::start().await;
    let url = format!("{}/Order/buy/send", production.cluster.ingress(0));
    let headers = [("content-type", "application/json"), ("authorization", "Basic c2VjcmV0")];
    let sent = production.cluster.api().request(Method::POST, &url, &headers, "\"a\"").await;
    production.reaches(sent.unwrap().expect_success()["invocationId"].as_str().unwrap(), "suspended").await;
    let texts = ["without its secret headers, step 1 is Run 'identify'", "0 incompatible, 0 unknown, 1 unchecked"];
    let refused = production.check_build("first", &[]);
    assert_says(&refused, 1, &texts);
    assert_says(&refused, 1, &["these differences are real unless"]);
    assert_says(&production.check_build("first", &["--allow-unchecked"]), 0, &texts);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_to_a_large_input_is_incompatible() {
    let production = Production::start().await;
    production.begin("Order/buy", "documented").await;
    let texts = ["Order/buy incompatible", "'Expense/approve', but the handler has other arguments"];
    assert_says(&production.check_build("another-document", &[]), 1, &texts);
    production.deploy("another-document");
    assert_says(&production.abide.run(&["deployments", "check", &production.url]), 1, &texts);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_journal_that_is_too_large_is_unchecked_and_moves_by_a_resume() {
    let production = Production::start().await;
    let id = production.begin("Order/buy", "bulky").await;
    let texts = ["larger than 32 MiB", "0 incompatible, 0 unknown, 1 unchecked"];
    assert_says(&production.check_build("first", &[]), 1, &texts);
    assert_says(&production.check_build("first", &["--allow-unchecked"]), 0, &texts);

    production.deploy("inserted");
    let abide = &production.abide;
    let standby = abide.json(&["services", "register", &production.url.replace("live", "first"), "--standby"]);
    abide.prints(&["invocations", "pause", &id]);
    abide.prints(&["invocations", "resume", &id, "--deployment", standby[0]["id"].as_str().unwrap()]);
    production.reaches(&id, "suspended").await;
    abide.prints(&["invocations", "wake", &id]);
    production.reaches(&id, "completed").await;
    assert_eq!(production.effects("bulky"), ["charge", "ship"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_viewer_checks_a_build_over_tls_and_keeps_its_token() {
    let mut cluster = Cluster::prepare(1, Options::small());
    let certificates = Certificates::create(&cluster).await;
    let protect = |cluster: &mut Cluster, tls: &str, access: &str| {
        let mut variables = certificates.variables(cluster.name(0), tls);
        variables.push(("ABIDE_ACCESS__MODE".to_owned(), access.to_owned()));
        cluster.set_environment(0, variables);
    };
    protect(&mut cluster, "accept", "watch");
    cluster.start_nodes().await;
    let mut production = Production::on(cluster).await;
    production.begin("Order/buy", "a").await;
    let scoped = production.abide.prints(&["call", "Order/buy", "\"b\"", "--scope", "acme", "--send"]);
    production.reaches(&scoped, "suspended").await;
    let cluster = &mut production.cluster;
    let tenant =
        certificates.operate(cluster, &["access", "token", "create", "acme", "--grant", "viewer in acme"]).await;
    let token = certificates.operate(cluster, &["access", "token", "create", "ci", "--grant", "viewer"]).await;
    cluster.kill(0);
    protect(cluster, "required", "required");
    cluster.start_node(0);
    let admin = cluster.admin(0).replace("http", "https");
    let client = Api::with_token(Duration::from_secs(30), &certificates.authority(), &token);
    let search = format!("{admin}/api/v1/invocations");
    until("the node serves", async || {
        client.request(Method::GET, &search, &[], "").await.is_ok_and(|answer| answer.status.is_success())
    })
    .await;

    let check = |token: &str| -> ToolOutput {
        let mut command = Command::new(beside_the_test("abide"));
        command.env("ABIDE_TOKEN", token).env("SECRET", token).env("RESTATE_CONNECT_KEY", "key");
        command.args(["--admin", &admin, "--cacert", &format!("{}/ca.pem", certificates.folder())]);
        let without_secrets = r#"test -z "$ABIDE_TOKEN$SECRET$RESTATE_CONNECT_KEY" && exec "$0" "$1" first"#;
        command.args(["deployments", "check", "--", "sh", "-c", without_secrets]).arg(node()).arg(SCRIPT);
        command.output().unwrap().into()
    };
    assert_says(&check(&token), 0, &["2 compatible, 0 incompatible, 0 unknown"]);
    assert_says(
        &check(&tenant),
        0,
        &["1 compatible, 0 incompatible, 0 unknown", "does not cover all their handlers and scopes"],
    );
    assert_says(&check("wrong"), 1, &["a valid access token"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advice_after_an_unsafe_deploy_completes_old_and_new_orders() {
    let production = Production::start().await;
    let abide = &production.abide;
    let stuck = production.begin("Order/buy", "stuck").await;
    let asleep = production.begin("Order/buy", "asleep").await;
    production.begin("Expense/approve", "unaffected").await;
    production.deploy("inserted");
    let new = production.begin("Order/buy", "new").await;
    abide.prints(&["invocations", "wake", &stuck]);
    production.reaches(&stuck, "paused").await;

    // The tools of `abide mcp` return this output.
    let why = abide.json(&["invocations", "why", &stuck]).remove(0);
    let hint = why["hint"].as_str().unwrap();
    assert!(hint.starts_with(DIFFERENCE) && !hint.contains("rollback"), "{hint}");
    let commands: Vec<_> = hint.split('`').filter_map(|part| part.strip_prefix("abide ")).collect();
    let [register, move_back, resume] = commands[..] else { panic!("{hint}") };
    assert_says(&abide.run(resume), 1, &[DIFFERENCE, register, move_back]);
    assert_says(&abide.run(&["deployments", "check", &production.url]), 1, &[DIFFERENCE, register, move_back]);
    for incidents in ["incidents", "incidents --json"] {
        assert_says(&abide.run(incidents), 0, &[register, move_back]);
    }

    let second_url = production.url.replace("live", "first");
    abide.prints(&register.replace("URL", &second_url));
    assert_eq!(abide.prints(&(move_back.replace("URL", &second_url) + " --yes")), "2 of 2 moved");
    production.reaches(&stuck, "completed").await;
    // The rescued invocations do not block the next deploy.
    assert_says(&production.check_build("inserted", &[]), 0, &["2 compatible", "skipped 1 invocation of other"]);
    for id in [&asleep, &new] {
        abide.prints(&["invocations", "wake", id]);
        production.reaches(id, "completed").await;
    }
    assert_eq!(production.effects("stuck"), ["charge", "ship"]);
    assert_eq!(production.effects("asleep"), ["charge", "ship"]);
    assert_eq!(production.effects("new"), ["screen", "charge", "ship"]);
    abide.prints(&["deployments", "remove", &second_url]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rescue_moves_an_order_on_which_the_new_code_throws() {
    let production = Production::start().await;
    let Production { abide, url, .. } = &production;
    let id = production.begin("Order/buy", "old").await;
    production.begin("Expense/approve", "unaffected").await;
    let second_url = url.replace("live", "first");
    abide.prints(&["services", "register", &second_url, "--standby"]);
    let rescue = format!("deployments move {url} --to {second_url} --incompatible-only --resume --force --yes");

    production.roll_out("unavailable");
    assert_says(&abide.run(&rescue), 1, &["0 of 2 moved", "on its own deployment"]);

    production.deploy("throwing");
    abide.prints(&["invocations", "wake", &id]);
    production.reaches(&id, "paused").await;
    assert_eq!(abide.prints(&rescue), "1 of 1 moved");
    production.reaches(&id, "completed").await;
    assert_eq!(production.effects("old"), ["charge", "ship"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registration_with_a_version_waits_for_a_process_that_starts() {
    let cluster = Cluster::start(1, Options::small()).await;
    let port = free_port().to_string();
    let mut register = Command::new(beside_the_test("abide"));
    register.args(["--admin", &cluster.admin(0), "services", "register", "--expect-version", "1"]);
    register.arg(format!("http://127.0.0.1:{port}"));
    let registration =
        Process::start("the registration", &mut register, &cluster.folder().join("register.log")).unwrap();
    until("it waits", async || registration.output().contains("trying again")).await;

    let mut build = Command::new(node());
    build.args([SCRIPT, "first"]).env("PORT", port);
    let _build = Process::start("the build", &mut build, &cluster.folder().join("build.log")).unwrap();
    until("it lists the services", async || registration.output().contains("Expense")).await;
}
