//! Streams over HTTP/1.1, without and with nginx before the service.

use super::*;
use crate::proxies::Proxy;

/// The number of attempts that a job with 100 steps needs.
async fn attempts_of_agent(farm: &Farm, service: &Process) -> usize {
    let before = attempts(service).len();
    farm.expect_results(&farm.send(1, &json!({ "further": 99 })).await, "v1").await;
    attempts(service).len() - before
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_streams_only_with_its_setting_and_keeps_that() {
    let farm = Farm::start(1, ONE_ATTEMPT).await;
    let (service, port) = farm.listening("duplex").await;
    let url = format!("http://127.0.0.1:{port}/api/restate");
    let registered = farm.abide.run(&["services", "register", &url]);
    assert!(registered.stderr.contains("offers streaming over HTTP/1.1"), "{registered:?}");
    for (option, expected) in [("--force", 101), ("--stream", 1), ("--force", 1), ("--no-stream", 101)] {
        farm.abide.prints(&["services", "register", &url, option]);
        assert_eq!(attempts_of_agent(&farm, &service).await, expected, "{option}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_limit_on_open_files_caps_slow_handlers_and_the_advice_works() {
    // A deployment gets a tenth of the files.
    let mut farm = farm_with_files(12_000).await;
    let service = register_http1(&farm).await;
    let hold = farm.hold();
    let mut jobs = farm.send(1200, &hold.input()).await;
    until_started(&service, 1200).await;
    jobs.extend(farm.send(1, &hold.input()).await);
    farm.expect_reason(&jobs[1200], "waits for a connection").await;
    assert_eq!(steps(&service).len(), 1200);

    farm.cluster.set_wrapper(0, &["prlimit", "--nofile=14000"]);
    farm.cluster.kill_and_restart(0).await;
    farm.expect_reason(&jobs[1200], "is running").await;
    farm.cluster.call(0, "Render/echo", &json!("quick")).await.expect_success();
    hold.release();
    farm.expect_results(&jobs, "v1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_slow_deployments_leave_connections_to_a_third() {
    // All deployments together get 400 sockets.
    let farm = farm_with_files(2000).await;
    let hold = farm.hold();
    let mut jobs = Vec::new();
    let mut services = Vec::new();
    for running in [200, 100] {
        let service = register_http1(&farm).await;
        jobs.extend(farm.send(250, &hold.input()).await);
        until_started(&service, running).await;
        services.push(service);
    }
    let _healthy = register_http1(&farm).await;
    farm.cluster.call(0, "Render/echo", &json!("quick")).await.expect_success();
    hold.release();
    farm.expect_results(&jobs, "v1").await;
}

/// One node with this limit on open files.
async fn farm_with_files(files: usize) -> Farm {
    let mut cluster = Cluster::prepare(1, Options::small().with_config(ONE_ATTEMPT));
    cluster.set_environment(0, vec![port_variable(free_port())]);
    cluster.set_wrapper(0, &["prlimit", &format!("--nofile={files}")]);
    Farm::start_prepared(cluster).await
}

async fn register_http1(farm: &Farm) -> Process {
    let (service, port) = farm.listening("http1").await;
    farm.abide.prints(&["services", "register", &format!("http://127.0.0.1:{port}/api/restate")]);
    service
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timeout_and_a_cancellation_interrupt_a_step() {
    let farm = Farm::start(1, ONE_ATTEMPT).await;
    let (service, port) = farm.listening("duplex").await;
    farm.abide.prints(&["services", "register", &format!("http://127.0.0.1:{port}/api/restate"), "--stream"]);
    let cancelled = farm.send(1, &farm.hold().input()).await.remove(0);
    until_started(&service, 1).await;
    farm.cluster.operate(0, &cancelled.id, "cancel").await;
    farm.cluster.attach(0, &cancelled.id).await.expect_status(409);
    farm.cluster.call(0, "Render/job", &json!({ "until": farm.hold().0, "timeout": 100 })).await.expect_status(408);
    farm.expect_large_echo().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn behind_nginx_a_stream_fails_with_its_cause_and_the_advice_works() {
    let farm = Farm::start(1, "").await;
    let (service, port) = farm.listening("duplex").await;
    let proxy = Proxy::nginx("", &format!("proxy_pass http://127.0.0.1:{port};")).await;
    let url = format!("{}/api/restate", proxy.uri());
    farm.abide.prints(&["services", "register", &url]);
    assert_eq!(attempts_of_agent(&farm, &service).await, 101);

    farm.abide.prints(&["services", "register", &url, "--stream"]);
    let jobs = farm.send(3, &json!({})).await;
    farm.expect_reason(
        &jobs[0],
        "buffers requests; bypass the buffering, or register the URL again with `--no-stream`",
    )
    .await;
    farm.abide.prints(&["services", "register", &url, "--no-stream"]);
    farm.expect_results(&jobs, "v1").await;
    assert_each_ran_once(&jobs, &[service]);
}

/// The SDK's handler for Node.js answers the first probe as late as a proxy that buffers.
#[tokio::test(flavor = "multi_thread")]
async fn a_handler_that_is_slow_to_begin_is_not_taken_for_a_buffer() {
    let farm = Farm::start(1, ONE_ATTEMPT).await;
    let (service, port) = farm.listening("duplex").await;
    farm.abide.prints(&["services", "register", &format!("http://127.0.0.1:{port}/api/restate"), "--stream"]);
    let hold = farm.hold();
    let jobs = farm.send(1, &json!({ "begins": hold.0 })).await;
    eventually("the second probe has arrived", async || require(attempts(&service).len() == 2, service.output())).await;
    hold.release();
    farm.expect_results(&jobs, "v1").await;
    assert_each_ran_once(&jobs, &[service]);
}
