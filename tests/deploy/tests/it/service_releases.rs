//! Runs the commands of the manual's two ways to release, with work in flight.
//!
//! The pages name hosts such as `orders-v2`. Here, each is a local process of the application in `orders`, and
//! [`Reader::roll_out`] stands in for `kubectl`. `scripts/test-kubernetes one_url` runs the pipeline on Kubernetes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use std::{env, fs};

use abide_test_cluster::observe::listening;
use abide_test_cluster::{Process, free_port, node};
use abide_test_deploy::{Page, Session};

use crate::repository::root;

const STOPPED_WITHIN: Duration = Duration::from_secs(120);

#[tokio::test]
async fn a_reader_deploys_at_one_url_goes_back_and_rescues_invocations() {
    let mut reader = Reader::start("docs/guide/releases.md").await;
    reader.roll_out("orders", "first").await;
    reader.follow("--request-limit", 0, "").await;
    reader.place("before").await;

    reader.check_out("inserted").await;
    reader.follow("deployments check", 0, "1 compatible, 0 incompatible, 0 unknown").await;
    reader.roll_out("orders", "inserted").await;
    reader.place("during").await;

    // The rollout is undone before its registration, and then repeated.
    reader.roll_out("orders", "first").await;
    reader.follow("--expect-version 1", 0, "").await;
    reader.roll_out("orders", "inserted").await;
    reader.follow("--expect-version 2", 0, "").await;
    reader.place("after").await;
    reader.follow("services versions", 0, "Order 2 ...").await;
    reader.follow("--code-version", 0, "").await;
    reader.place("lowered").await;
    reader.finish("during", "reserve charge").await;

    reader.run("abide invocations pause Order/lowered --yes", "").await;
    reader.run("abide invocations list --status paused", "... Order/lowered/run ...").await;
    reader.follow("invocations resume", 0, "").await;
    reader.finish("lowered", "reserve charge").await;

    // The reader ignores the check, and deploys a step without a branch.
    reader.check_out("unsafe").await;
    reader.follow("deployments check", 1, "error: 0 compatible, 2 incompatible, 0 unknown").await;
    reader.roll_out("orders", "unsafe").await;
    reader.run("abide services register http://orders:9080 --force", "").await;
    reader.place("unsafe").await;
    reader.roll_out("orders-old", "inserted").await;
    reader.follow("--standby", 0, "").await;
    reader.follow("deployments move", 0, "").await;
    reader.finish("before", "reserve charge").await;
    reader.finish("after", "reserve screen charge").await;
    reader.finish("unsafe", "audit screen pay").await;
    reader.follow("deployments remove", 0, "").await;
    reader.assert_all_followed();
}

#[tokio::test]
async fn a_reader_releases_with_a_url_for_each_version() {
    let mut reader = Reader::start("docs/reference/releases.md").await;
    reader.roll_out("orders-v1", "first").await;
    reader.run("abide services register http://orders-v1:9080", "").await;
    reader.place("before").await;

    reader.roll_out("orders-v2", "inserted").await;
    reader.follow("--standby", 0, "").await;
    reader.follow("deployments check", 0, "... compatible, 0 incompatible, 0 unknown").await;
    reader.follow("deployments ramp", 0, "").await;
    reader.follow("deployments promote", 0, "").await;
    reader.place("promoted").await;
    reader.follow("deployments rollback", 0, "").await;
    reader.place("back").await;
    reader.finish("before", "reserve charge").await;
    reader.finish("promoted", "reserve screen charge").await;
    reader.finish("back", "reserve charge").await;
    reader.run("abide deployments remove http://orders-v2:9080 --yes", "").await;

    reader.run(r#"abide call Order/sleeper/run '{"sleepSeconds": 86400}' --send"#, "").await;
    reader.run("abide invocations list --status suspended", "... Order/sleeper/run ...").await;
    reader.follow("services register", 0, "").await;
    reader.follow("deployments move", 0, "").await;
    reader.follow("deployments remove", 0, "").await;
    reader.processes.remove("orders-v1");
    reader.run("abide invocations wake Order/sleeper --yes", "").await;
    reader.assert_steps("sleeper", "reserve charge").await;
    reader.follow("deployments prune", 0, "").await;
    reader.assert_all_followed();
}

/// Follows one page, with a cluster and the processes of the application.
struct Reader {
    processes: BTreeMap<&'static str, Process>,
    /// The local port of each host.
    ports: BTreeMap<&'static str, u16>,
    session: Session,
    /// The page's commands of `abide`, in its order.
    commands: Vec<String>,
    followed: BTreeSet<String>,
}

impl Reader {
    async fn start(page: &str) -> Reader {
        let mut session = Session::new(&root()).unwrap();
        let folder = session.folder().display().to_string();
        // The system's Node.js can be too old.
        let path = format!("{folder}/bin:{}:{}", node().parent().unwrap().display(), env::var("PATH").unwrap());
        session.environment.push(("PATH", path));
        session.environment.push(("EFFECTS", format!("{folder}/effects")));
        session.environment.push(("ABIDE_WORKER__INVOKER__INACTIVITY_TIMEOUT", "2s".to_owned()));
        session.check(&[("./cluster.sh start", 0, "")]).await;
        let page = Page::read(&root(), page);
        let texts = page.commands().map(|command| command.text.clone());
        let commands = texts.filter(|text| text.starts_with("abide ")).collect();
        Reader { processes: BTreeMap::new(), ports: BTreeMap::new(), session, commands, followed: BTreeSet::new() }
    }

    /// Runs the first command of the page that contains `words`, and confirms its question.
    async fn follow(&mut self, words: &str, exits: i32, output: &str) {
        let found = self.commands.iter().find(|text| text.contains(words));
        let text = found.unwrap_or_else(|| panic!("the page has no command with '{words}'"));
        let confirmed = text.replace(" --yes", "").replacen("abide", "abide --yes", 1);
        self.session.check(&[(&self.with_local_hosts(&confirmed), exits, output)]).await;
        self.followed.insert(text.clone());
    }

    async fn run(&self, text: &str, output: &str) {
        self.session.check(&[(&self.with_local_hosts(text), 0, output)]).await;
    }

    fn with_local_hosts(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (host, port) in &self.ports {
            text = text.replace(&format!("{host}:9080"), &format!("127.0.0.1:{port}"));
        }
        text
    }

    /// Writes a build, and changes to its folder.
    async fn check_out(&self, build: &str) {
        let script = root().join("tests/deploy/orders/build");
        self.run(&format!("'{}' {build} ../{build}; cd ../{build}", script.display()), "").await;
    }

    /// Replaces the process of a host.
    async fn roll_out(&mut self, host: &'static str, build: &str) {
        self.check_out(build).await;
        if let Some(mut old) = self.processes.remove(host) {
            old.signal("TERM");
            assert!(old.wait_for_exit(STOPPED_WITHIN).await, "{host} has not stopped");
        }
        let port = *self.ports.entry(host).or_insert_with(free_port);
        let mut command = self.session.process("node").into_std();
        command.arg("service.ts").env("PORT", port.to_string());
        let process = Process::start(host, &mut command, &self.session.folder().join(host)).unwrap();
        self.processes.insert(host, process);
        listening(&format!("127.0.0.1:{port}")).await;
    }

    /// Sends an order, and waits until it needs its approval.
    async fn place(&self, key: &str) {
        self.run(&format!(r#"abide call Order/{key}/run '{{"needsApproval": true}}' --send"#), "").await;
        self.run(&format!("abide call Order/{key}/approval"), "").await;
        self.run("abide invocations list --status suspended", &format!("... Order/{key}/run ...")).await;
    }

    async fn finish(&self, key: &str, steps: &str) {
        self.run(&format!("abide call Order/{key}/approve"), "").await;
        self.assert_steps(key, steps).await;
    }

    /// Waits for an order, and checks that it has run these steps and shipped, each once.
    async fn assert_steps(&self, key: &str, steps: &str) {
        self.run(&format!("curl localhost:8080/restate/workflow/Order/{key}/attach"), &format!("\"{steps}\"")).await;
        let effects = fs::read_to_string(self.session.folder().join("effects")).unwrap();
        let prefix = format!("{key} ");
        let taken = Vec::from_iter(effects.lines().filter_map(|line| line.strip_prefix(&prefix)));
        assert_eq!(taken.join(" "), format!("{steps} ship"), "{key}");
    }

    fn assert_all_followed(&self) {
        assert_eq!(BTreeSet::from_iter(self.commands.clone()), self.followed);
    }
}
