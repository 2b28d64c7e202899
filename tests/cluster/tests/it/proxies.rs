//! Services and clients behind nginx and HAProxy.
//!
//! The proxies have their defaults, except for limits that a test would take long to reach. Invocations have one
//! attempt, so that each attempt that counts as failed is a failed call.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use abide_test_cluster::{Cluster, Language, Options, Process, Services, free_port, observe};
use futures::StreamExt as _;
use http::Method;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

const WITHIN: Duration = Duration::from_secs(60);
/// Debian's value for HAProxy, which has no default of its own.
const DEFAULT_IDLE: &str = "50s";

/// A running proxy.
pub(crate) struct Proxy {
    command: Command,
    process: Process,
    port: u16,
    folder: TempDir,
}

impl Proxy {
    /// Starts nginx with one location. `listen` has the parameters of its port.
    pub(crate) async fn nginx(listen: &str, location: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let port = free_port();
        let temporary = ["client_body", "proxy", "fastcgi", "scgi", "uwsgi"];
        let temporary = temporary.map(|name| format!("{name}_temp_path {name};"));
        let config = format!(
            "daemon off; master_process off; pid pid; error_log stderr;
             events {{ worker_connections 768; }}
             http {{
                 access_log off; {}
                 server {{ listen 127.0.0.1:{port} {listen}; location / {{ {location} }} }}
             }}",
            temporary.concat()
        );
        let mut command = Command::new(program("nginx"));
        command.arg("-p").arg(folder.path()).arg("-c");
        Self::start(command, &config, port, folder).await
    }

    /// Starts HAProxy with one section. `bind` has the parameters of its port.
    async fn haproxy(idle: &str, bind: &str, lines: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let port = free_port();
        let config = format!(
            "defaults
                 mode http
                 timeout connect 5s
                 timeout client {idle}
                 timeout server {idle}
             listen test
                 bind 127.0.0.1:{port} {bind}
                 {lines}\n"
        );
        let mut command = Command::new(program("haproxy"));
        command.args(["-db", "-f"]);
        Self::start(command, &config, port, folder).await
    }

    async fn start(mut command: Command, config: &str, port: u16, folder: TempDir) -> Self {
        let path = folder.path().join("config");
        std::fs::write(&path, config).unwrap();
        command.arg(path);
        let process = listening(&mut command, port, folder.path()).await;
        Self { command, process, port, folder }
    }

    async fn start_again(&mut self) {
        self.process = listening(&mut self.command, self.port, self.folder.path()).await;
    }

    pub(crate) fn uri(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }
}

pub(crate) fn program(name: &str) -> PathBuf {
    let path = Path::new("/usr/sbin").join(name);
    if path.exists() { path } else { name.into() }
}

async fn listening(command: &mut Command, port: u16, folder: &Path) -> Process {
    let process = Process::start("the proxy", command, &folder.join("log"));
    let process = process.expect("a proxy; run `scripts/bootstrap surroundings` first");
    observe::listening(&format!("127.0.0.1:{port}")).await;
    process
}

async fn start() -> (Cluster, Services) {
    let config = r#"default-retry-policy = { max-attempts = 1, on-max-attempts = "kill" }"#;
    let options = Options::small().with_config(config);
    let services = Services::start(Language::Rust).await;
    (Cluster::start(1, options).await, services)
}

async fn haproxy_before(services: &Services, idle: &str) -> Proxy {
    let server = format!("server a 127.0.0.1:{} proto h2", services.port());
    Proxy::haproxy(idle, "proto h2", &server).await
}

/// Makes more calls than a connection of either proxy allows, at once and in total.
async fn call_often(cluster: &Cluster) {
    let naps = (0..300).map(async |_| {
        let answer = cluster.call(0, "RustBasics/nap", &json!(1000)).await;
        assert_eq!(answer.expect_success(), "rested");
    });
    futures::future::join_all(naps).await;
    let echoes = futures::stream::iter(0..2500).for_each_concurrent(200, async |number| {
        let text = json!(number.to_string());
        let answer = cluster.call(0, "RustBasics/echo", &text).await;
        assert_eq!(answer.expect_success(), text);
    });
    echoes.await;
}

/// Calls objects with long keys while other handlers run.
async fn call_with_long_keys(cluster: &Cluster) {
    let naps = (0..20).map(async |_| {
        let answer = cluster.call(0, "RustBasics/nap", &json!(400)).await;
        assert_eq!(answer.expect_success(), "rested");
    });
    let additions = async {
        for length in [4000, 10_000, 20_000] {
            let addition = json!({ "key": "k".repeat(length), "amount": 1 });
            let answer = cluster.call(0, "RustBasics/callStore", &addition).await;
            assert_eq!(answer.expect_success(), 1);
        }
    };
    tokio::join!(futures::future::join_all(naps), additions);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_at_the_limits_of_nginx() {
    let (cluster, services) = start().await;
    let location = format!("grpc_pass 127.0.0.1:{};", services.port());
    let proxy = Proxy::nginx("http2", &location).await;
    cluster.register(&proxy.uri()).await;
    call_often(&cluster).await;
    call_with_long_keys(&cluster).await;
    // The default before version 1.19.10. A connection is usually replaced before it reaches today's 1,000.
    let proxy = Proxy::nginx("http2; keepalive_requests 100", &location).await;
    cluster.register(&proxy.uri()).await;
    call_often(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_at_the_limits_of_haproxy() {
    let (cluster, services) = start().await;
    let proxy = haproxy_before(&services, DEFAULT_IDLE).await;
    cluster.register(&proxy.uri()).await;
    call_often(&cluster).await;
    call_with_long_keys(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_through_nginx_over_http_1() {
    let (cluster, services) = start().await;
    let proxy = Proxy::nginx("", &format!("grpc_pass 127.0.0.1:{};", services.port())).await;
    let url = format!("{}/deployments", cluster.admin(0));
    let deployment = json!({ "uri": proxy.uri(), "use_http_11": true });
    cluster.api().post(&url, &deployment).await.expect_success();
    call_often(&cluster).await;
    call_with_long_keys(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sleep_outlasts_the_idle_timeout_of_a_proxy() {
    let (cluster, services) = start().await;
    let location = format!("grpc_pass 127.0.0.1:{}; grpc_read_timeout 2s;", services.port());
    let nginx = Proxy::nginx("http2", &location).await;
    let haproxy = haproxy_before(&services, "2s").await;
    for proxy in [nginx, haproxy] {
        cluster.register(&proxy.uri()).await;
        let answer = cluster.call(0, "RustBasics/nap", &json!(7000)).await;
        assert_eq!(answer.expect_success(), "rested");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_waits_for_a_proxy_that_is_down() {
    let (cluster, services) = start().await;
    let mut proxy = haproxy_before(&services, DEFAULT_IDLE).await;
    cluster.register(&proxy.uri()).await;
    proxy.process.kill();
    let headers = [("content-type", "application/json"), ("idempotency-key", "a")];
    let url = format!("{}/RustBasics/echo/send", cluster.ingress(0));
    let sent = cluster.api().request(Method::POST, &url, &headers, "\"late\"");
    let sent = sent.await.unwrap().expect_success();
    let id = sent["invocationId"].as_str().unwrap();
    let has_retried = |invocation: &Value| invocation["retry_count"].as_u64() >= Some(2);
    observe::shown(&cluster, &format!("/invocations/{id}"), has_retried).await;
    proxy.start_again().await;
    assert_eq!(cluster.attach(0, id).await.expect_success(), "late");
}

/// The number of servers to which HAProxy has passed more than a discovery or a handshake.
async fn servers_with_calls(cluster: &Cluster, statistics: u16) -> usize {
    const BYTES_IN: usize = 8;
    let url = format!("http://127.0.0.1:{statistics}/;csv");
    let table = cluster.api().get(&url).await.text();
    let servers = table.lines().filter(|line| line.starts_with("test,pod"));
    let bytes = servers.map(|line| line.split(',').nth(BYTES_IN).unwrap().parse().unwrap());
    bytes.filter(|bytes: &u64| *bytes > 2000).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn all_servers_behind_a_balancer_of_connections_get_calls() {
    let (cluster, services) = start().await;
    let statistics = free_port();
    // More than the connections that are open at a time.
    let lines = format!(
        "mode tcp
         option contstats
         server-template pod 12 127.0.0.1:{}
         listen statistics
         bind 127.0.0.1:{statistics}
         stats uri /",
        services.port()
    );
    let proxy = Proxy::haproxy(DEFAULT_IDLE, "", &lines).await;
    cluster.register(&proxy.uri()).await;
    let deadline = Instant::now() + WITHIN;
    while servers_with_calls(&cluster, statistics).await < 12 {
        assert!(Instant::now() < deadline, "some servers get no calls");
        for _ in 0..10 {
            let answer = cluster.call(0, "RustBasics/echo", &json!("a")).await;
            answer.expect_success();
            sleep(Duration::from_millis(10)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_reach_the_ingress_through_a_proxy() {
    let (cluster, services) = start().await;
    cluster.register(&services.uri()).await;
    let ingress = cluster.ingress(0);
    let server = format!("server a {}", ingress.trim_start_matches("http://"));
    let nginx = Proxy::nginx("", &format!("proxy_pass {ingress};")).await;
    let haproxy = Proxy::haproxy(DEFAULT_IDLE, "", &server).await;
    for (number, proxy) in [nginx, haproxy].iter().enumerate() {
        let call = async |target: &str, key: &str, input: Value| {
            let url = format!("{}/{target}", proxy.uri());
            let headers = [("content-type", "application/json"), ("idempotency-key", key)];
            let answer = cluster.api().request(Method::POST, &url, &headers, input.to_string());
            answer.await.unwrap().expect_success()
        };
        let large = json!("x".repeat(500_000));
        assert!(call("RustBasics/echo", &number.to_string(), large.clone()).await == large);
        // Each addition is sent twice, to a key that the proxy must not decode.
        let add = format!("RustStore/a%2Fb%20{number}/add");
        let additions = (0..200).map(async |at| call(&add, &(at / 2).to_string(), json!(1)).await);
        futures::future::join_all(additions).await;
        assert_eq!(call(&add, "last", json!(0)).await, 100);
    }
}
