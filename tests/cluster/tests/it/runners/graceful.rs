//! A request that ends early repeats no step: when its service stops, at its limit, and when its leader moves.

use std::collections::BTreeSet;

use super::*;
use crate::proxies::Proxy;

/// The steps that a job of the kind `rounds` has begun when it waits for its hold.
const STEPS_OF_ROUND: usize = 3;

/// The command for `frameworks.js`, or with `fastapi` for `frameworks.py`.
fn program(framework: &str, version: &str) -> Vec<PathBuf> {
    if framework == "fastapi" {
        let python = service("../../conformance/services/python/.venv/bin/python");
        return vec![python, service("python/frameworks.py"), version.into()];
    }
    vec![node(), service("typescript/frameworks.js"), framework.into(), version.into()]
}

impl Farm {
    async fn framework_at(&self, port: u16, framework: &str, version: &str) -> Process {
        let words = program(framework, version);
        let process = self.spawn(framework, Command::new(&words[0]).args(&words[1..]).env("PORT", port.to_string()));
        observe::listening(&format!("127.0.0.1:{port}")).await;
        process
    }

    /// Starts version 1 as a direct deployment, and registers it with `options`.
    async fn direct_framework(&self, framework: &str, options: &str) -> (Process, u16) {
        let port = free_port();
        let process = self.framework_at(port, framework, "v1").await;
        self.register_url(&format!("http://127.0.0.1:{port}"), options);
        (process, port)
    }

    fn framework_runner(&self, framework: &str, version: &str) -> Process {
        let port = free_port().to_string();
        let mut command = Command::new(beside_the_test("abide"));
        command.args(["run", "--connect", "render-v1", "--port", &port, "--"]).args(program(framework, version));
        self.spawn("runner", command.env("PORT", port).env("RESTATE_CONNECT_KEY", text(&self.token["connect_key"])))
    }

    fn register_url(&self, url: &str, options: &str) {
        self.abide.prints(format!("services register {url} {options}").trim_end());
    }

    async fn expect_agent_in_one_attempt(&self, service: &Process) {
        self.expect_results(&self.send(1, &json!({ "kind": "agent" })).await, "v1").await;
        assert_eq!((steps(service).len(), attempts(service).len()), (100, 1));
    }

    /// Stops `old` under jobs that would never end there, and lets the result of `start_new` finish them.
    async fn deploy(&self, mut old: Process, start_new: impl AsyncFnOnce() -> Process) {
        let before = steps(&old).len();
        let hold = self.hold();
        let jobs = self.send(6, &json!({ "kind": "rounds", "until": hold.0, "last": "v2" })).await;
        // At its limit, a request withholds the result that the third step needs.
        until_started(&old, before + (STEPS_OF_ROUND - 1) * jobs.len()).await;
        old.signal("TERM");
        hold.release();
        assert!(old.wait_for_exit(WITHIN).await, "the jobs do not leave the old process");
        let new = start_new().await;
        self.expect_results(&jobs, "v2").await;
        assert_no_step_repeats(&[old, new]);
    }

    async fn until_journal_has(&self, job: &Job, entry_type: &str) {
        let query = format!("select index from sys_journal where id = '{}' and entry_type = '{entry_type}'", job.id);
        until(entry_type, async || !self.abide.json(&["sql", &query]).is_empty()).await;
    }
}

#[track_caller]
fn assert_no_step_repeats(processes: &[Process]) {
    let mut seen = BTreeSet::new();
    let mut repeated: Vec<_> = processes.iter().flat_map(steps).collect();
    repeated.retain(|(name, _)| !seen.insert(name.clone()));
    assert_eq!(repeated, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_over_http2_repeats_no_step() {
    let farm = Farm::start(1, "").await;
    let (old, port) = farm.direct_framework("http2", "").await;
    farm.deploy(old, async || farm.framework_at(port, "http2", "v2").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_of_a_web_framework_repeats_no_step() {
    let farm = Farm::start(1, "").await;
    for framework in ["express", "hono", "fastapi"] {
        let (old, port) = farm.direct_framework(framework, "--stream --request-limit 1m").await;
        farm.expect_agent_in_one_attempt(&old).await;
        farm.register_url(&format!("http://127.0.0.1:{port}"), "--request-limit 2s");
        farm.deploy(old, async || farm.framework_at(port, framework, "v2").await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_behind_nginx_repeats_no_step() {
    let farm = Farm::start(1, "").await;
    let port = free_port();
    let old = farm.framework_at(port, "http2", "v1").await;
    let proxy = Proxy::nginx("http2", &format!("grpc_pass grpc://127.0.0.1:{port};")).await;
    farm.register_url(&proxy.uri(), "");
    farm.expect_agent_in_one_attempt(&old).await;
    farm.register_url(&proxy.uri(), "--request-limit 2s");
    farm.deploy(old, async || farm.framework_at(port, "http2", "v2").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_of_a_runner_repeats_no_step() {
    for framework in ["http2", "express", "fastapi"] {
        let farm = Farm::start(1, "").await;
        let old = farm.framework_runner(framework, "v1");
        farm.register(1).await;
        farm.expect_agent_in_one_attempt(&old).await;
        farm.deploy(old, async || farm.framework_runner(framework, "v2")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limit_applies_at_a_runner() {
    let farm = Farm::start(1, ONE_ATTEMPT).await;
    let runner = farm.framework_runner("express", "v1");
    farm.register(1).await;
    farm.register_url("connect://render-v1", "--request-limit 1s");
    farm.send(1, &json!({ "kind": "rounds", "last": "v2" })).await;
    until("four requests", async || attempts(&runner).len() >= 4).await;
    assert_no_step_repeats(&[runner]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_process_gets_cancellations_and_timeouts_and_waits_only_for_running_steps() {
    for is_runner in [false, true] {
        let farm = Farm::start(1, "").await;
        let mut old = if is_runner {
            let runner = farm.framework_runner("http2", "v1");
            farm.register(1).await;
            runner
        } else {
            farm.direct_framework("http2", "").await.0
        };
        let hold = farm.hold();
        farm.send(1, &json!({ "kind": "lazy", "until": hold.0 })).await;
        let cancelled = farm.send(1, &json!({ "kind": "stuck", "until": hold.0 })).await.remove(0);
        let timed = farm.send(1, &json!({ "kind": "stuck", "until": hold.0, "timeout": 8000 })).await.remove(0);
        until_started(&old, 5).await;
        old.signal("TERM");
        let notice = if is_runner { "waiting for the running attempts" } else { "stopping" };
        until(notice, async || old.output().contains(notice)).await;
        hold.release();
        farm.until_journal_has(&cancelled, "Notification: Run").await;
        farm.cluster.operate(0, &cancelled.id, "cancel").await;
        farm.cluster.attach(0, &cancelled.id).await.expect_status(409);
        farm.cluster.attach(0, &timed.id).await.expect_status(408);
        assert!(old.wait_for_exit(WITHIN).await);
        assert_eq!(steps(&old).len(), 5);
    }
}

async fn expect_advice_on_buffering_to_work(farm: &Farm, url: &str, service: Process) {
    // The limit is shorter than the diagnosis.
    farm.register_url(url, "--request-limit 2s");
    let jobs = farm.send(2, &json!({ "kind": "lazy" })).await;
    for job in &jobs {
        farm.expect_reason(job, "register the URL again with `--no-stream`").await;
    }
    assert_eq!(steps(&service), []);
    farm.register_url(url, "--no-stream");
    farm.expect_results(&jobs, "v1").await;
    assert_no_step_repeats(&[service]);
}

#[tokio::test(flavor = "multi_thread")]
async fn buffering_is_diagnosed_behind_nginx_with_http2() {
    let farm = Farm::start(1, "").await;
    let port = free_port();
    let service = farm.framework_at(port, "express", "v1").await;
    let proxy = Proxy::nginx("http2", &format!("proxy_pass http://127.0.0.1:{port};")).await;
    expect_advice_on_buffering_to_work(&farm, &proxy.uri(), service).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn buffering_is_diagnosed_behind_a_runner() {
    let farm = Farm::start(1, "").await;
    let runner = farm.framework_runner("buffering", "v1");
    farm.tunnels("ready", 1).await;
    expect_advice_on_buffering_to_work(&farm, "connect://render-v1", runner).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_waits_for_a_step_that_the_handler_does_not_await_yet() {
    for framework in ["http2", "fastapi"] {
        let mut farm = Farm::start(3, ONE_ATTEMPT).await;
        let (service, _) = farm.direct_framework(framework, "--stream").await;
        let hold = farm.hold();
        let jobs = farm.send(1, &json!({ "kind": "rounds", "until": hold.0, "last": "v1" })).await;
        until_started(&service, STEPS_OF_ROUND).await;
        farm.begin_stop(&jobs[0]).await;
        hold.release();
        farm.expect_results(&jobs, "v1").await;
        assert_no_step_repeats(&[service]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_runner_without_a_leader_waits_for_a_step_that_the_handler_does_not_await_yet() {
    let mut farm = Farm::start(1, ONE_ATTEMPT).await;
    let runner = farm.framework_runner("http2", "v1");
    farm.register(1).await;
    let hold = farm.hold();
    let jobs = farm.send(1, &json!({ "kind": "rounds", "until": hold.0, "last": "v1" })).await;
    until_started(&runner, STEPS_OF_ROUND).await;
    farm.cluster.kill(0);
    farm.cluster.start_node(0);
    farm.expect_reason(&jobs[0], long_steps::HELD).await;
    hold.release();
    farm.expect_results(&jobs, "v1").await;
    assert_no_step_repeats(&[runner]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_unused_timeout_of_an_earlier_step_ends_no_hold() {
    let mut farm = Farm::start(3, ONE_ATTEMPT).await;
    let (service, _) = farm.direct_framework("http2", "").await;
    let hold = farm.hold();
    let jobs = farm.send(1, &json!({ "kind": "saga", "until": hold.0, "timeout": 10_000 })).await;
    until_started(&service, 2).await;
    farm.begin_stop(&jobs[0]).await;
    farm.until_journal_has(&jobs[0], "Notification: Sleep").await;
    hold.release();
    farm.expect_results(&jobs, "v1").await;
    assert_no_step_repeats(&[service]);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_streaming_a_refund_follows_its_charge_after_a_move() {
    let mut farm = Farm::start(3, ONE_ATTEMPT).await;
    let (service, _) = farm.direct_framework("express", "").await;
    let hold = farm.hold();
    let job = farm.send(1, &json!({ "kind": "saga", "until": hold.0 })).await.remove(0);
    until_started(&service, 2).await;
    farm.begin_stop(&job).await;
    farm.cluster.operate(farm.node, &job.id, "cancel").await;
    farm.until_journal_has(&job, "Notification: Signal").await;
    hold.release();
    farm.cluster.attach(farm.node, &job.id).await.expect_status(409);
    let output = service.output();
    let finished: Vec<_> = output.lines().filter_map(|line| line.strip_prefix("end ")).collect();
    assert_eq!(finished, ["reserve", "charge", "refund"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_502_for_another_handler_makes_a_move_repeat_no_step() {
    let mut farm = Farm::start(3, "").await;
    let (service, port) = farm.listening("http1").await;
    let location = format!("location ~ /(echo|health)$ {{ return 502; }} proxy_pass http://127.0.0.1:{port};");
    let proxy = Proxy::nginx("", &location).await;
    farm.register_url(&format!("{}/api/restate", proxy.uri()), "");
    let hold = farm.hold();
    let jobs = farm.send(1, &hold.input()).await;
    until_started(&service, 1).await;
    let leader = farm.leader(&jobs[0]).await;
    let broken = Job { id: farm.cluster.send(leader, "Render/echo", &json!("")).await, name: String::new() };
    farm.expect_reason(&broken, "502 Bad Gateway").await;
    farm.begin_stop(&jobs[0]).await;
    hold.release();
    farm.expect_results(&jobs, "v1").await;
    assert_each_ran_once(&jobs, &[service]);
}
