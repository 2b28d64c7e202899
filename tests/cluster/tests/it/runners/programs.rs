//! A runner gets attempts only while its program can take them.

use super::*;

/// A runner that outlives its program, as under a tool that reloads code.
struct Reloading {
    runner: Process,
    port: String,
    transport: &'static str,
}

impl Reloading {
    fn start(farm: &Farm, transport: &'static str) -> Reloading {
        let mut command = Command::new(beside_the_test("abide"));
        let port = free_port().to_string();
        command.args(["run", "--connect", "render-v1", "--slots", "2", "--port", &port]);
        if transport == "http1" {
            command.args(["--path", "/api/restate"]);
        }
        command.args(["--", "sleep", "300"]).env("RESTATE_CONNECT_KEY", text(&farm.token["connect_key"]));
        Reloading { runner: farm.spawn("runner", &mut command), port, transport }
    }

    async fn program(&self, farm: &Farm, version: &str) -> Process {
        let mut command = Command::new(node());
        command.arg(service("typescript/render.js")).args([self.transport, version]).env("PORT", &self.port);
        let mut program = farm.spawn("program", &mut command);
        program.wait_for_line("that it listens", |line| line.starts_with("process ").then_some(())).await;
        program
    }
}

async fn reloads(transport: &'static str) {
    let farm = Farm::start(1, ONE_ATTEMPT).await;
    let mut reloading = Reloading::start(&farm, transport);
    let mut program = reloading.program(&farm, "incomplete").await;
    farm.register(1).await;

    program.kill();
    program = reloading.program(&farm, "v1").await;
    farm.abide.prints("services register connect://render-v1 --force");
    assert_eq!(farm.cluster.call(0, "Render/echo", &json!("new")).await.expect_success(), "new");

    program.kill();
    let jobs = farm.send(10, &json!({})).await;
    farm.expect_reason(&jobs[9], "one is connected, but its program accepts no connections").await;
    let mut other = farm.runner("v1", 1);
    farm.expect_results(&jobs, "v1").await;
    stop(&mut other).await;

    program = reloading.program(&farm, "v1").await;
    farm.expect_results(&farm.send(10, &json!({})).await, "v1").await;

    program.kill();
    let _program = reloading.program(&farm, "incomplete").await;
    farm.cluster.send(0, "Render/echo", &json!("missing")).await;
    until("the holder notices", async || farm.abide.run("runners").stderr.contains("lacks the registered handler"))
        .await;
    stop(&mut reloading.runner).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_can_reload_with_new_handlers_and_gets_no_attempts_while_it_is_down() {
    reloads("http2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_with_only_http_1_can_reload() {
    reloads("http1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_program_gets_no_new_attempts_and_keeps_the_running_one() {
    let farm = Farm::start(1, ONE_ATTEMPT).await;
    let mut reloading = Reloading::start(&farm, "http2");
    let program = reloading.program(&farm, "v1").await;
    farm.register(1).await;
    let hold = farm.hold();
    let running = farm.send(1, &hold.input()).await;
    until_started(&program, 1).await;

    program.signal("STOP");
    farm.tunnels("silent", 1).await;
    let jobs = farm.send(10, &json!({})).await;
    farm.expect_reason(&jobs[9], "one is connected, but it answers no pings").await;
    let _other = farm.runner("v1", 1);
    farm.expect_results(&jobs, "v1").await;

    program.signal("CONT");
    hold.release();
    farm.expect_results(&running, "v1").await;
    farm.tunnels("ready", 2).await;
    assert_eq!(steps(&program).len(), 1);
    stop(&mut reloading.runner).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_step_outlasts_the_thousand_requests_that_hypercorn_allows_a_connection() {
    let farm = Farm::start(1, ONE_ATTEMPT).await;
    let python = service("../../conformance/services/python/.venv/bin/python");
    let port = free_port().to_string();
    let mut command = Command::new(beside_the_test("abide"));
    command.args(["run", "--connect", "render-v1", "--slots", "4", "--port", &port, "--"]).arg(python);
    command.args(["-B", "-m", "hypercorn", "render:app", "--bind", &format!("127.0.0.1:{port}")]);
    command.current_dir(service("python")).env("RESTATE_CONNECT_KEY", text(&farm.token["connect_key"]));
    let mut runner = farm.spawn("runner", &mut command);
    farm.register(1).await;
    let hold = farm.hold();
    let long = farm.send(1, &hold.input()).await;
    until_started(&runner, 1).await;
    farm.expect_results(&farm.send(1100, &json!({})).await, "v1").await;
    hold.release();
    farm.expect_results(&long, "v1").await;
    stop(&mut runner).await;
    assert_each_ran_once(&long, &[runner]);
}
