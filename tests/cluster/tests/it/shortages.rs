//! Nodes with low limits on files and memory, and large records.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use abide_test_cluster::observe::{eventually, require};
use abide_test_cluster::{Cluster, Language, Options, Services, usage};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// Longer than anything takes in a successful test.
const WITHIN: Duration = Duration::from_secs(120);
/// Stores open files all the time.
const FLUSH_OFTEN: &str = "worker.storage.flush-interval = \"1s\"\n";

/// Starts one node whose limit on open files is `soft:hard`.
async fn start(files: &str, options: Options) -> (Cluster, Services) {
    let services = Services::start(Language::Lifecycle).await;
    let mut cluster = Cluster::prepare(1, options);
    cluster.set_wrapper(0, &["prlimit", &format!("--nofile={files}")]);
    cluster.start_nodes().await;
    cluster.register(&services.uri()).await;
    (cluster, services)
}

fn flushing_often() -> Options {
    Options::small().with_config(FLUSH_OFTEN)
}

/// Sets the soft limit on open files of a running process.
fn limit_files(process: u32, soft: usize) {
    let arguments = [format!("--pid={process}"), format!("--nofile={soft}:")];
    let status = Command::new("prlimit").args(arguments).status();
    assert!(status.unwrap().success());
}

/// Sends a request on a new connection.
async fn get(url: &str, path: &str) -> TcpStream {
    let address = url.trim_start_matches("http://").trim_end_matches('/');
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

async fn response(mut stream: TcpStream) -> String {
    let mut text = String::new();
    let read = timeout(WITHIN, stream.read_to_string(&mut text)).await;
    read.expect("a response").expect("no reset");
    text
}

async fn assert_probes_succeed(cluster: &Cluster) {
    for (url, path) in [
        (cluster.ingress(0), "/health"),
        (cluster.ingress(0), "/restate/health"),
        (cluster.admin(0), "/health"),
        (cluster.node_address(0), "/health/ready"),
    ] {
        let text = response(get(&url, path).await).await;
        assert!(text.starts_with("HTTP/1.1 200"), "{url}{path}: {text}");
    }
}

/// Starts an invocation that runs until it is cancelled, and attaches clients to it.
async fn attach(cluster: &Cluster, clients: usize) -> (String, Vec<TcpStream>) {
    limit_files(std::process::id(), 8192);
    let input = json!({"amount": 1, "ms": 3_600_000});
    let id = cluster.send(0, "TsStore/slow/slowAdd", &input).await;
    let url = cluster.ingress(0);
    let path = format!("/restate/invocation/{id}/attach");
    let mut streams = Vec::new();
    for _ in 0..clients {
        streams.push(get(&url, &path).await);
    }
    (id, streams)
}

/// Calls enough objects to reach all partitions. Repeats the calls that fail.
async fn call_all_partitions(cluster: &Cluster, keys: usize) {
    for key in 0..keys {
        let target = format!("TsStore/{key}/add");
        let call = async || cluster.call(0, &target, &json!(1)).await.success();
        eventually(&target, call).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn thousands_of_clients_wait_although_the_soft_limit_is_low() {
    let (mut cluster, _services) = start("1024:16384", flushing_often()).await;
    let (id, streams) = attach(&cluster, 4200).await;
    assert_probes_succeed(&cluster).await;
    let answer = cluster.call(0, "TsBasics/echo", &json!("x")).await;
    assert_eq!(answer.expect_success(), json!("x"));
    cluster.operate(0, &id, "cancel").await;
    for stream in streams {
        let text = response(stream).await;
        assert!(text.starts_with("HTTP/1.1 409"), "{text}");
    }
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_above_a_low_hard_limit_are_rejected_and_storage_continues() {
    let (mut cluster, _services) = start("1024:1024", flushing_often()).await;
    let (id, streams) = attach(&cluster, 1100).await;
    let mut responses: FuturesUnordered<_> = streams.into_iter().map(response).collect();
    for _ in 0..600 {
        let text = responses.next().await.unwrap();
        assert!(text.starts_with("HTTP/1.1 503"), "{text}");
        assert!(text.contains("retry-after: 1\r\n"), "{text}");
    }
    assert_probes_succeed(&cluster).await;
    // The clients of one invocation leave a fifth of the 417 connections to others.
    cluster.call(0, "TsBasics/echo", &json!("x")).await.expect_success();
    // Several flushes.
    sleep(Duration::from_secs(3)).await;
    cluster.operate(0, &id, "cancel").await;
    let texts: Vec<String> = responses.collect().await;
    let served = texts.iter().filter(|text| text.starts_with("HTTP/1.1 409"));
    assert!((320..=340).contains(&served.count()));
    call_all_partitions(&cluster, 20).await;
    assert!(!cluster.output(0).contains("Too many open files"));
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_start_again_when_a_shortage_of_files_has_passed() {
    const KEYS: usize = 200;
    // The stores have more files than may stay open, so reads need descriptors.
    let options = flushing_often().with_partitions(48);
    let (mut cluster, _services) = start("512:512", options).await;
    call_all_partitions(&cluster, KEYS).await;
    sleep(Duration::from_secs(3)).await;
    let node = cluster.id(0).unwrap();
    limit_files(node, 3);
    let deadline = Instant::now() + WITHIN;
    for key in (0..KEYS).cycle() {
        if cluster.output(0).contains("the partition stopped") {
            break;
        }
        assert!(Instant::now() < deadline, "no partition needed a file");
        // On the connection of the earlier calls.
        let target = format!("TsStore/{key}/add");
        let _ = timeout(Duration::from_secs(1), cluster.call(0, &target, &json!(1))).await;
    }
    sleep(Duration::from_secs(2)).await;
    limit_files(node, 512);
    call_all_partitions(&cluster, KEYS).await;
    assert_probes_succeed(&cluster).await;
    assert!(cluster.is_running(0));
}

fn size_of(directory: &Path) -> u64 {
    let files = fs::read_dir(directory).unwrap();
    let sizes = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len()));
    sizes.sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn few_large_records_are_trimmed_and_their_space_is_freed() {
    let options = flushing_often().with_partitions(1);
    let (mut cluster, _services) = start("1024:", options).await;
    let mut text = String::new();
    while text.len() < 1_000_000 {
        write!(text, "{:x}", rand::random::<u128>()).unwrap();
    }
    let input = json!(text);
    for _ in 0..60 {
        let answer = cluster.call(0, "TsBasics/echo", &input).await;
        assert!(answer.status.is_success(), "{}", answer.text());
    }
    let database = cluster.data(0).join("log/db");
    let is_small = async || require(size_of(&database) <= 16 << 20, size_of(&database));
    eventually("the space is freed", is_small).await;
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_stays_within_a_low_memory_limit() {
    const LIMIT_MIB: u64 = 512;
    const STEP_BYTES: usize = 256 * 1024;
    let config = format!("memory-limit = \"{LIMIT_MIB} MiB\"\n");
    let options = Options::small().with_config(config).without_invariants();
    let (mut cluster, _services) = start("4096:", options).await;
    // The journals have twice the size of the limit.
    let input = json!({"count": 4, "size": STEP_BYTES});
    let calls = (0..2 * LIMIT_MIB).map(|_| cluster.call(0, "TsBasics/largeSteps", &input));
    let mut answers = futures::stream::iter(calls).buffer_unordered(64);
    while let Some(answer) = answers.next().await {
        assert_eq!(answer.expect_success(), json!(4 * STEP_BYTES));
    }
    drop(answers);
    let peak = usage::memory_mib(cluster.id(0).unwrap(), "VmHWM");
    assert!((1..LIMIT_MIB).contains(&peak), "the peak is {peak} MiB");
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_node_with_little_memory_changes_its_allocators() {
    let has_huge_pages = |process: u32| {
        let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
        let mut lines = status.lines();
        let value = lines.find_map(|line| line.strip_prefix("THP_enabled:"));
        value.unwrap().trim() == "1"
    };
    let inherited = has_huge_pages(std::process::id());
    for (limit, is_small) in [("1023 MiB", true), ("1 GiB", false)] {
        let config = format!("memory-limit = \"{limit}\"\n");
        let options = Options::small().with_config(config);
        let (cluster, _services) = start("4096:", options).await;
        let process = cluster.id(0).unwrap();
        assert_eq!(has_huge_pages(process), inherited && !is_small, "{limit}");
        let environment = fs::read_to_string(format!("/proc/{process}/environ")).unwrap();
        let purges_early = environment.contains("MIMALLOC_PURGE_DELAY=10\0");
        assert_eq!(purges_early, is_small, "{limit}");
    }
}
