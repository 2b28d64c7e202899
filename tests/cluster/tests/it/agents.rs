//! Limits, slots, releases and tenants with the Python SDK, whose sessions and agents do not replay their journals.

use abide_test_cluster::observe::{until, wait_for};
use abide_test_cluster::{Cluster, Language, Options, Services, beside_the_test};
use futures::future::join_all;
use serde_json::{Value, json};

use crate::abide::Abide;

/// A node with the services of `agents.py`.
struct Node {
    cluster: Cluster,
    services: Services,
    abide: Abide,
}

/// How often the services have done a piece of work.
fn count(services: &Services, name: &str) -> usize {
    services.output().lines().filter(|line| line.split(' ').next() == Some(name)).count()
}

impl Node {
    async fn start(slots: usize) -> Self {
        let services = Services::start(Language::PythonAgents).await;
        let config = format!("worker.invoker.concurrent-invocations-limit = {slots}");
        let cluster = Cluster::start(1, Options::small().with_config(config)).await;
        cluster.register(&services.uri()).await;
        Self { abide: Abide::at(&cluster, 0), cluster, services }
    }

    async fn call(&self, target: &str, input: impl Into<Value>) -> Value {
        let answer = self.cluster.call(0, target, &input.into()).await;
        assert!(answer.status.is_success(), "{target}: {}", answer.text());
        serde_json::from_str(&answer.text()).unwrap_or_default()
    }

    /// Makes concurrent calls. `#` in the target stands for their numbers.
    async fn call_many(&self, count: usize, target: &str) {
        join_all((0..count).map(async |number| self.call(&target.replace('#', &number.to_string()), 1).await)).await;
    }

    fn count(&self, name: &str) -> usize {
        count(&self.services, name)
    }

    /// Registers the same services as a second deployment, and returns its address.
    fn standby(&self) -> String {
        let address = format!("{}/next", self.services.uri());
        self.abide.prints(&["services", "register", &address, "--standby"]);
        address
    }

    async fn has(&self, count: usize, condition: &str) {
        wait_for(&self.cluster, 0, &format!("select count(*) as found from sys_invocation where {condition}"), count)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_that_is_not_reached_interrupts_no_handler() {
    let node = Node::start(1000).await;
    for subject in ["service:Chat", "service:Undeclared", "team"] {
        node.abide.prints(&["limits", "set", subject, "--concurrency", "100"]);
    }
    for target in ["Chat/#/invite", "Undeclared/notify", "restate/scope/team/call/Undeclared/notify"] {
        node.call_many(10, target).await;
    }
    assert_eq!(node.count("mail"), 30);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_limit_interrupts_no_session_and_no_declared_handler() {
    let node = Node::start(1000).await;
    for (subject, target) in [("service:Chat", "Chat/#/invite"), ("team", "restate/scope/team/call/Declared/notify")] {
        node.abide.prints(&["limits", "set", subject, "--concurrency", "2"]);
        node.call_many(4, target).await;
    }
    assert_eq!(node.count("mail"), 8);
}

#[tokio::test(flavor = "multi_thread")]
async fn full_slots_interrupt_no_handler_that_works_in_silence() {
    let node = Node::start(8).await;
    node.call_many(24, "Chat/#/ask").await;
    node.call_many(24, "Undeclared/think").await;
    assert_eq!(node.count("model"), 48);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_decides_whether_a_wait_for_a_callback_counts() {
    let node = Node::start(1000).await;
    node.abide.prints("limits set service:Mail/order --concurrency 2 --count-callbacks");
    assert!(node.abide.prints("limits").contains("2 at once, counts callbacks"));
    node.call_many(8, "Mail/order/send").await;
    until("two orders are open", async || node.count("order") >= 2).await;
    until("the others wait for the rule", async || node.abide.json("limits")[0]["num_waiting"] == 6).await;
    // A node without the setting begins later, and suspends its handlers three times meanwhile.
    let control = Node::start(1000).await;
    control.abide.prints("limits set service:Mail/order --concurrency 2");
    control.call_many(8, "Mail/order/send").await;
    until("all orders are open without the setting", async || control.count("order") == 8).await;
    assert_eq!(node.count("order"), 2);
    node.abide.prints("limits set service:Mail/order --count-callbacks=false");
    until("all orders are open", async || node.count("order") == 8).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_sends_no_journal_to_a_declared_handler_and_one_to_an_undeclared_one() {
    let node = Node::start(1000).await;
    node.call_many(20, "Declared/pay").await;
    node.call("Chat/ann/ask", 1).await;
    let standby = node.standby();
    node.abide.rejects(&["deployments", "check", &standby], 1, "0 unknown, 21 unchecked");
    let listed = node.abide.prints(&["deployments", "check", &standby, "--allow-unchecked"]);
    assert!(listed.contains("20 invocations of Declared/pay unchecked"), "{listed}");
    assert_eq!((node.count("charge"), node.count("model")), (20, 1));

    node.call_many(20, "Undeclared/pay").await;
    for _ in 0..2 {
        let output = node.abide.run(&["deployments", "check", &standby, "--allow-unchecked"]);
        assert!(!output.is_success() && output.stderr.contains("abide.replay"), "{output:?}");
    }
    assert!(node.count("charge") <= 41);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_does_not_interrupt_a_session() {
    let node = Node::start(1000).await;
    node.abide.prints("limits pause service:Mail --yes");
    node.call("Chat/ann/invite/send", 1).await;
    node.has(1, "target = 'Mail/deliver'").await;
    let output = node.abide.run(&["deployments", "move", &node.services.uri(), "--to", &node.standby(), "--interrupt"]);
    assert!(output.stdout.contains("of Chat/invite unchecked"), "{output:?}");
    node.abide.prints("limits resume service:Mail");
    node.has(0, "status != 'completed'").await;
    assert_eq!(node.count("mail"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_handler_that_does_not_replay_is_left_to_a_person() {
    let node = Node::start(1000).await;
    let id = node.cluster.send(0, "Declared/pay", &json!(-1)).await;
    node.has(1, "completion_result = 'failure'").await;
    let export = node.cluster.folder().join("export.json");
    std::fs::write(&export, node.abide.prints(&["invocations", "export", &id])).unwrap();
    for command in [
        &["invocations", "restart", &id, "--repair", "--yes"][..],
        &["invocations", "restart", &id, "--from", "3", "--yes"],
        &["invocations", "replay", export.to_str().unwrap(), "--at", &node.services.uri()],
    ] {
        let output = node.abide.run(&command.to_vec());
        assert!(format!("{}{}", output.stdout, output.stderr).contains("does not replay"), "{output:?}");
    }
    node.has(1, "true").await;
    assert_eq!(node.count("charge"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn abide_test_repeats_only_the_steps_of_handlers_that_replay() {
    let services = Services::start(Language::PythonAgents).await;
    let script = r#""$0" call Chat/ann/ask 1; "$0" call Declared/pay 1; "$0" call Chat/ann/invite 1"#;
    let mut command = std::process::Command::new(beside_the_test("abide"));
    command.args(["test", "--repeat-steps", "--service", &services.uri(), "--", "sh", "-ec", script]);
    let output = command.arg(beside_the_test("abide")).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(["model", "charge", "mail"].map(|name| count(&services, name)), [1, 1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_tenant_has_its_own_session() {
    let node = Node::start(1000).await;
    for (scope, lines) in [("a", 1), ("b", 1), ("a", 2)] {
        assert_eq!(node.call(&format!("restate/scope/{scope}/call/Chat/1/ask"), 1).await, lines);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nested_callees_take_the_turns_of_their_tenant_also_after_a_crash() {
    let mut node = Node::start(1000).await;
    node.abide.prints("limits set service:Mail/deliver --concurrency 4");
    node.abide.prints("limits pause service:Mail/deliver --yes");
    for (name, count) in [("noisy", 2000), ("quiet", 1)] {
        let job = json!({"name": name, "count": count, "seconds": 0.1});
        node.call(&format!("restate/scope/{name}/call/Mail/spread"), job).await;
    }
    node.has(2001, "target = 'Mail/deliver' and scope is null").await;
    node.cluster.kill_and_restart(0).await;
    node.abide.prints("limits resume service:Mail/deliver");
    until("the quiet tenant's call runs", async || node.count("quiet") == 1).await;
    let ahead =
        node.services.output().lines().take_while(|line| *line != "quiet").filter(|line| *line == "noisy").count();
    assert!(ahead < 100, "{ahead}");
}
