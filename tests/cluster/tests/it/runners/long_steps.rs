//! A running step runs once across moves and restarts, and can still be interrupted.

use http::Method;

use super::*;

pub(super) const HELD: &str = "does not start until";

async fn direct(config: &str, transport: &str, use_http_11: bool) -> (Farm, Process) {
    let farm = Farm::start(3, &format!("{config}\n{ONE_ATTEMPT}")).await;
    let (service, port) = farm.listening(transport).await;
    let registration = json!({ "uri": format!("http://127.0.0.1:{port}/api/restate"), "use_http_11": use_http_11 });
    farm.cluster.configure(Method::POST, "/deployments", &registration).await;
    (farm, service)
}

impl Farm {
    pub(super) async fn leader(&self, job: &Job) -> usize {
        self.cluster.leader_of(self.cluster.partition_of(&job.id).await).await.node
    }

    /// Sends SIGTERM to the leader of a job, and returns it when the next leader holds the job.
    pub(super) async fn begin_stop(&mut self, job: &Job) -> usize {
        let leader = self.leader(job).await;
        self.use_node((leader + 1) % 3);
        signal(self.cluster.id(leader).unwrap());
        self.expect_reason(job, HELD).await;
        leader
    }
}

fn signal(process: u32) {
    assert!(Command::new("kill").arg(process.to_string()).status().unwrap().success());
}

async fn parallel_steps_survive_two_moves(transport: &str, use_http_11: bool) {
    let (mut farm, service) = direct("", transport, use_http_11).await;
    let hold = farm.hold();
    let jobs = farm.send(6, &json!({ "until": hold.0, "twin": true, "bytes": 1_000_000 })).await;
    until_started(&service, 2 * jobs.len()).await;
    let first = farm.begin_stop(&jobs[0]).await;
    // The second leader has no connection to the step, so its node can even die.
    let second = farm.leader(&jobs[0]).await;
    assert_ne!(first, second);
    farm.use_node(3 - first - second);
    farm.cluster.kill(second);
    farm.cluster.start_node(second);
    // The first node is stopping, so it no longer serves clients.
    farm.cluster.wait_until_node_serves(second).await;
    farm.expect_reason(&jobs[0], HELD).await;
    assert!(farm.cluster.is_running(first), "the node waits for its steps");
    hold.release();
    farm.expect_results(&jobs, "v1").await;
    observe::exit(&mut farm.cluster, first).await;
    assert_eq!(steps(&service).len(), 2 * jobs.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_in_typescript_survive_two_moves() {
    parallel_steps_survive_two_moves("http2", false).await;
    parallel_steps_survive_two_moves("http1", true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_in_python_survive_two_moves() {
    parallel_steps_survive_two_moves("python", false).await;
    parallel_steps_survive_two_moves("python", true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_invocation_counts_toward_its_limit_and_can_be_cancelled_killed_and_paused() {
    let (mut farm, service) = direct("", "http2", false).await;
    farm.abide.prints("limits set service:Render --concurrency 3");
    let jobs = farm.send(3, &farm.hold().input()).await;
    until_started(&service, 3).await;
    let leader = farm.begin_stop(&jobs[0]).await;
    let next = farm.send(1, &json!({})).await;
    farm.expect_reason(&next[0], "waits for the limits").await;
    for (job, operation) in jobs.iter().zip(["cancel", "kill", "pause"]) {
        assert!(farm.cluster.operate(farm.node, &job.id, operation).await.status.is_success());
    }
    for job in &jobs[..2] {
        farm.cluster.attach(farm.node, &job.id).await.expect_status(409);
    }
    farm.expect_results(&next, "v1").await;
    observe::exit(&mut farm.cluster, leader).await;
    assert!(!farm.cluster.output(leader).contains("have outlasted"));
    assert_each_ran_once(&jobs, &[service]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timeout_fires_while_its_invocation_is_held() {
    let (mut farm, service) = direct("", "http2", false).await;
    let job = farm.send(1, &json!({ "until": farm.hold().0, "timeout": 15_000 })).await.remove(0);
    until_started(&service, 1).await;
    let leader = farm.begin_stop(&job).await;
    farm.cluster.attach(farm.node, &job.id).await.expect_status(408);
    observe::exit(&mut farm.cluster, leader).await;
    assert!(!farm.cluster.output(leader).contains("have outlasted"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_runs_again_if_it_outlasts_the_shutdown_timeout() {
    let (mut farm, service) = direct("shutdown-timeout = \"8s\"", "http2", false).await;
    let hold = farm.hold();
    let jobs = farm.send(1, &hold.input()).await;
    until_started(&service, 1).await;
    let leader = farm.begin_stop(&jobs[0]).await;
    until_started(&service, 2).await;
    observe::logged(&farm.cluster, leader, "have outlasted").await;
    hold.release();
    farm.expect_results(&jobs, "v1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_stop_together_wait_for_no_step() {
    let (mut farm, service) = direct("shutdown-timeout = \"1h\"", "http2", false).await;
    let jobs = farm.send(6, &farm.hold().input()).await;
    until_started(&service, 6).await;
    let first = farm.begin_stop(&jobs[0]).await;
    (0..3).filter(|node| *node != first).for_each(|node| signal(farm.cluster.id(node).unwrap()));
    for node in 0..3 {
        observe::exit(&mut farm.cluster, node).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_at_runners_with_free_slots_outlast_a_rolling_restart() {
    let mut farm = Farm::start(3, &format!("shutdown-timeout = \"12s\"\n{ONE_ATTEMPT}")).await;
    let mut runners = [(); 2].map(|()| farm.runner("v1", 60));
    farm.register(2).await;
    let hold = farm.hold();
    let mut jobs = Vec::new();
    for node in 0..3 {
        farm.use_node(node);
        jobs.extend(farm.send(4, &json!({ "until": hold.0, "bytes": 1_000_000 })).await);
    }
    until("all steps run", async || runners.iter().flat_map(steps).count() == jobs.len()).await;
    for node in 0..3 {
        farm.cluster.terminate(node).await;
        assert!(!farm.cluster.output(node).contains("have outlasted"));
        farm.cluster.start_node(node);
        observe::healthy(&farm.cluster).await;
    }
    farm.expect_reason(&jobs[0], HELD).await;
    // A runner that stops still delivers its results.
    runners[0].signal("TERM");
    farm.tunnels("ready", 1).await;
    hold.release();
    farm.expect_results(&jobs, "v1").await;
    assert!(runners[0].wait_for_exit(WITHIN).await);
    assert_each_ran_once(&jobs, &runners);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_runner_keeps_its_results_while_the_only_node_is_down() {
    let mut farm = Farm::start(1, ONE_ATTEMPT).await;
    let runner = farm.runner("v1", 8);
    farm.register(1).await;
    let holds = [farm.hold(), farm.hold()];
    let mut jobs = farm.send(2, &holds[0].input()).await;
    jobs.extend(farm.send(2, &holds[1].input()).await);
    until_started(&runner, 4).await;
    farm.cluster.kill(0);
    holds[0].release();
    farm.cluster.start_node(0);
    farm.expect_reason(&jobs[3], HELD).await;
    holds[1].release();
    farm.expect_results(&jobs, "v1").await;
    assert_each_ran_once(&jobs, &[runner]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_leaves_a_stopping_runner_after_its_current_step() {
    let farm = Farm::start(1, ONE_ATTEMPT).await;
    let mut first = farm.runner("v1", 1);
    farm.register(1).await;
    let hold = farm.hold();
    let jobs = farm.send(1, &json!({ "until": hold.0, "further": 5 })).await;
    until_started(&first, 1).await;
    first.signal("TERM");
    farm.tunnels("draining", 1).await;
    hold.release();
    assert!(first.wait_for_exit(WITHIN).await);
    let second = farm.runner("v1", 1);
    farm.expect_results(&jobs, "v1").await;
    assert_eq!((steps(&first).len(), steps(&second).len()), (1, 5));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_frees_the_slot_of_a_runner_at_any_node() {
    let mut farm = Farm::start(3, ONE_ATTEMPT).await;
    let runner = farm.runner("v1", 1);
    farm.register(1).await;
    for node in 0..3 {
        farm.use_node(node);
        let job = farm.send(1, &farm.hold().input()).await.remove(0);
        until_started(&runner, node + 1).await;
        farm.abide.prints(&["invocations", "kill", &job.id, "--yes"]);
    }
    farm.expect_results(&farm.send(1, &json!({})).await, "v1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_kills_do_not_break_the_tunnel_of_the_typescript_client() {
    let farm = Farm::start(1, ONE_ATTEMPT).await;
    let client = farm.client("v1", 4096);
    farm.register(1).await;
    let hold = farm.hold();
    let jobs = farm.send(5, &hold.input()).await;
    let doomed = farm.send(1500, &json!({ "ms": 600_000 })).await;
    until_started(&client, 1505).await;
    let kill = async |job: &Job| assert!(farm.cluster.operate(0, &job.id, "kill").await.status.is_success());
    stream::iter(&doomed).for_each_concurrent(64, kill).await;
    farm.expect_results(&farm.send(1, &json!({})).await, "v1").await;
    hold.release();
    farm.expect_results(&jobs, "v1").await;
    assert_each_ran_once(&jobs, &[client]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_that_blocks_names_the_keep_alive_setting_and_the_cancellation_that_waits() {
    let farm =
        Farm::start(1, "worker.invoker = { http2-keep-alive-interval = \"1s\", http2-keep-alive-timeout = \"5s\" }")
            .await;
    let (service, port) = farm.listening("http2").await;
    farm.abide.prints(&["services", "register", &format!("http://127.0.0.1:{port}")]);
    let job = farm.send(1, &json!({ "ms": 200, "blocks": 600_000 })).await.remove(0);
    until_started(&service, 1).await;
    farm.expect_reason(&job, "raise `worker.invoker.http2-keep-alive-timeout`").await;
    assert_eq!(farm.abide.json("incidents")[0]["advice"], "raise-keep-alive");

    let (service, port) = farm.listening("http1").await;
    farm.abide.prints(&["services", "register", &format!("http://127.0.0.1:{port}/api/restate")]);
    let job = farm.send(1, &farm.hold().input()).await.remove(0);
    until_started(&service, 1).await;
    farm.cluster.operate(0, &job.id, "cancel").await;
    farm.expect_reason(&job, "its cancellation waits for the end of the step").await;
}
