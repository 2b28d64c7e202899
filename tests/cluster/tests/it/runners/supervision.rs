//! `abide run` leaves no process of its program behind, and survives a logout under `nohup`.

use super::*;

/// `abide run` below `wrapper`. Its program is a shell that passes no signal on, as npm does.
fn run(farm: &Farm, wrapper: &[&str], mode: &str) -> (Process, u16) {
    let port = free_port();
    let mut command = Command::new(wrapper[0]);
    command.args(&wrapper[1..]).arg(beside_the_test("abide"));
    command.args(["run", mode, "render-v1", "--port", &port.to_string(), "--ingress", &farm.cluster.ingress(0)]);
    let listen = format!("require('http').createServer((_, response) => response.end()).listen({port}, '127.0.0.1')");
    command.args(["--", "sh", "-c", r#""$0" -e "$1" & wait"#]).arg(node()).arg(listen);
    (farm.spawn("runner", command.env("RESTATE_CONNECT_KEY", text(&farm.token["connect_key"]))), port)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_program_ends_with_abide_run() {
    let farm = Farm::start(1, "").await;
    for (mode, signal) in [("--service", "TERM"), ("--service", "KILL"), ("--connect", "TERM"), ("--connect", "KILL")] {
        let (runner, port) = run(&farm, &["env"], mode);
        observe::listening(&format!("127.0.0.1:{port}")).await;
        runner.signal(signal);
        until("the port is free", async || std::net::TcpStream::connect(("127.0.0.1", port)).is_err()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_runner_under_nohup_ignores_a_hangup() {
    let farm = Farm::start(1, "").await;
    let plain = farm.run_command("render-v1", "http2 v1");
    let mut command = Command::new("nohup");
    command
        .arg(plain.get_program())
        .args(plain.get_args())
        .envs(plain.get_envs().map(|(name, value)| (name, value.unwrap())));
    let runner = farm.spawn("runner", &mut command);
    farm.register(1).await;
    runner.signal("HUP");
    farm.expect_results(&farm.send(1, &json!({ "ms": 200, "further": 1 })).await, "v1").await;
    farm.tunnels("ready", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_process_of_a_container_does_not_wait_for_ended_processes() {
    let farm = Farm::start(1, "").await;
    // In this mode, it would wait for them without a limit.
    let (mut runner, port) = run(&farm, &["unshare", "--map-root-user", "--pid", "--kill-child"], "--service");
    observe::listening(&format!("127.0.0.1:{port}")).await;
    let first = fs::read_to_string(format!("/proc/{0}/task/{0}/children", runner.id())).unwrap();
    assert!(Command::new("kill").arg(first.trim()).status().unwrap().success());
    assert!(runner.wait_for_exit(WITHIN).await);
}
