//! Nothing grows with the age of a cluster.
//!
//! Three nodes run a constant load with changing keys, scopes and errors. Their intervals are short, so that minutes
//! hold the flushes, snapshots, backups, deployments and takeovers of days. The test records each kind of file and what
//! the processes use, and fails if anything stays larger in the last third of the run than it was in the middle one.
//! `ABIDE_TEST_MINUTES` sets its length.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use abide_test_cluster::observe::eventually;
use abide_test_cluster::under_load::UnderLoad;
use abide_test_cluster::usage::{Growth, descriptors, memory_mib};
use abide_test_cluster::{Api, Application, Cluster, Language, Load, Options, Profile, Services};
use http::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

const PARTITIONS: u16 = 4;
/// Each round has two deployments, a takeover and a sample.
const ROUND: Duration = Duration::from_secs(5);
/// The last node is killed once in this many rounds. The others run all the time, so that a leak in memory shows.
const ROUNDS_A_KILL: u64 = 8;
const RESTARTED: usize = 2;
const UNFINISHED: &str = "select id, target, status, last_failure from sys_invocation \
    where status <> 'completed' and created_at < now() - interval '30 seconds'";

/// What was measured, by name, with the growth that counts as noise.
type Sample = BTreeMap<String, (f64, f64)>;

fn config(snapshots: &Path) -> String {
    format!(
        "default-idempotency-retention = \"1m\"\n\
         default-journal-retention = \"30s\"\n\
         memory-limit = \"512MiB\"\n\
         worker.cleanup-interval = \"2s\"\n\
         worker.invoker.http2-idle-connection-timeout = \"10s\"\n\
         worker.storage.flush-interval = \"1s\"\n\
         worker.snapshots.destination = \"file://{}\"\n\
         worker.snapshots.snapshot-interval = \"2s\"\n\
         worker.trim-delay-interval = \"5s\"\n\
         worker.min-trim-records = 100",
        snapshots.display()
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_grows_under_a_constant_load() {
    let minutes = std::env::var("ABIDE_TEST_MINUTES").map_or(15, |text| text.parse().unwrap());
    let place = TempDir::new().unwrap();
    let services = Services::start(Language::Age).await;
    let options = Options::small().with_partitions(PARTITIONS).with_config(config(&place.path().join("snapshots")));
    let load = Load {
        profile: Profile::Soak,
        ingresses: Some(RESTARTED),
        clients: 4,
        pause: Duration::from_millis(200),
        progress: 1,
        seed: 1,
    };
    let cluster = Cluster::prepare(3, options);
    let oldest_audit = fill_audit_log(&cluster.data(0));
    let mut load = UnderLoad::with(cluster, load).await;
    let mut application = Application::start().await;
    let mut deployments = VecDeque::from([load.cluster.register(&services.uri()).await]);
    let schedule = json!({"service": "Shop", "handler": "ping", "interval": "1s"});
    load.cluster.configure(Method::PUT, "/schedules/ping", &schedule).await;
    let backups = format!("file://{}", place.path().join("backups").display());
    load.cluster.operator(&["backup", "schedule", "--every", "10s", "--keep", "3", "--to", &backups]).await;
    let shoppers = tokio::spawn(shop(load.cluster.ingress(0)));

    let begun = Instant::now();
    let mut samples = Vec::new();
    let mut start = Duration::ZERO;
    for round in (0..).take_while(|_| begun.elapsed() < Duration::from_secs(60 * minutes)) {
        let next = tokio::time::sleep(ROUND);
        let cluster = &mut load.cluster;
        deploy(cluster, &mut deployments, &format!("{}/v{round}", services.uri())).await;
        application.release(cluster, 0, 10).await;
        let partition = round % u64::from(PARTITIONS);
        let node = round % 3 + 1;
        let command = format!("--yes partitions move {partition} --to node{node}");
        eventually("a leader moves", async || cluster.try_operator(command.as_str()).await).await;
        if round % ROUNDS_A_KILL == 0 {
            cluster.kill(RESTARTED);
            let killed = Instant::now();
            cluster.start_node(RESTARTED);
            cluster.wait_until_node_serves(RESTARTED).await;
            start = killed.elapsed();
        }
        next.await;
        cluster.assert_running();
        if shoppers.is_finished() {
            panic!("a call has failed, and these are old: {:#?}", cluster.query(0, UNFINISHED).await);
        }
        let mut sample = sample(cluster, place.path()).await;
        sample.insert("seconds to start".to_owned(), (start.as_secs_f64(), 2.0));
        samples.push(sample);
    }
    shoppers.abort();
    assert!(!oldest_audit.exists(), "the audit log has kept its oldest file");
    let problems = growing(&samples);
    load.finish().await;
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// Gives a node a full audit log, which takes 250,000 changes. Returns its oldest file.
fn fill_audit_log(data: &Path) -> PathBuf {
    let line =
        json!({"at_ms": 1, "sender": "", "client": "", "action": "POST /deployments", "result": "201", "previous": ""});
    let line = format!("{line}\n");
    let lines_a_file = (8_usize << 20).div_ceil(line.len());
    let path = |file: usize| data.join(format!("audit/change-{:012}.jsonl", 1 + file * lines_a_file));
    fs::create_dir_all(data.join("audit")).unwrap();
    for file in 0..8 {
        fs::write(path(file), line.repeat(lines_a_file)).unwrap();
    }
    path(0)
}

/// Registers a deployment, and removes all but the last four.
async fn deploy(cluster: &Cluster, deployments: &mut VecDeque<Value>, uri: &str) {
    deployments.push_back(cluster.register(uri).await);
    while deployments.len() > 4 {
        let path = format!("/deployments/{}", deployments[0]["id"].as_str().unwrap());
        let answer = cluster.ask(0, Method::DELETE, &path, &json!({})).await;
        // It still has invocations, or a partition could not be asked.
        if !answer.status.is_success() {
            return println!("{}", answer.text());
        }
        deployments.pop_front();
    }
}

/// Calls handlers at a constant rate, each time with another name.
async fn shop(ingress: String) {
    let api = Api::default();
    let mut ticks = tokio::time::interval(Duration::from_millis(100));
    let mut calls = tokio::task::JoinSet::new();
    for number in 0..u64::MAX {
        ticks.tick().await;
        while let Some(called) = calls.try_join_next() {
            called.unwrap();
        }
        // Letters, because digits do not count toward the cause of a failure.
        let name: String = number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'k')).collect();
        let (path, status) = match number % 4 {
            0 => ("Shop/find".to_owned(), 404),
            1 => ("Shop/fetch".to_owned(), 200),
            2 => ("Shop/flaky".to_owned(), 200),
            _ => (format!("restate/scope/{name}/call/Shop/find"), 404),
        };
        let api = api.clone();
        let url = format!("{ingress}/{path}");
        calls.spawn(async move { _ = api.post(&url, &json!(name)).await.expect_status(status) });
    }
}

async fn sample(cluster: &Cluster, place: &Path) -> Sample {
    let mut sample = Sample::new();
    add_files(&mut sample, place, "store");
    (0..cluster.len()).for_each(|node| add_files(&mut sample, &cluster.data(node), "nodes"));
    for node in 0..RESTARTED {
        let process = cluster.id(node).unwrap();
        let metrics = cluster.api().get(&format!("http://{}/metrics", cluster.node_address(node))).await.text();
        let threads = fs::read_dir(format!("/proc/{process}/task")).unwrap().count();
        add(&mut sample, "MiB of memory", memory_mib(process, "VmRSS") as f64, 32.0);
        add(&mut sample, "open files", descriptors(process) as f64, 20.0);
        add(&mut sample, "threads", threads as f64, 10.0);
        add(&mut sample, "series of metrics", metrics.lines().count() as f64, 50.0);
    }
    for listed in cluster.operator("metadata get").await {
        let key = listed["key"].as_str().unwrap();
        let bytes = cluster.tool(0, &["metadata", "get", key]).await.stdout.len();
        add(&mut sample, &format!("bytes of the document {}", kind_of(key)), bytes as f64, 2000.0);
    }
    sample
}

fn add(sample: &mut Sample, name: &str, value: f64, noise: f64) {
    sample.entry(name.to_owned()).or_insert((0.0, noise)).0 += value;
}

/// Adds the number and the size of each kind of file in a folder. Files may disappear in the meantime.
fn add_files(sample: &mut Sample, folder: &Path, prefix: &str) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let kind = format!("{prefix}/{}", kind_of(&entry.file_name().to_string_lossy()));
        let Ok(metadata) = entry.metadata() else {
            continue;
        };
        add(sample, &format!("number of {kind}"), 1.0, 10.0);
        if metadata.is_dir() {
            add_files(sample, &entry.path(), &kind)
        } else {
            add(sample, &format!("KiB in {kind}"), metadata.len() as f64 / 1024.0, 64.0)
        }
    }
}

/// A name in which each word with a digit is `*`.
fn kind_of(name: &str) -> String {
    let words = name.split_inclusive(['-', '.', '/']).map(|word| {
        let end = word.trim_end_matches(['-', '.', '/']).len();
        if word.contains(|character: char| character.is_ascii_digit()) {
            format!("*{}", &word[end..])
        } else {
            word.to_owned()
        }
    });
    words.collect()
}

/// Describes what still grows.
fn growing(samples: &[Sample]) -> Vec<String> {
    let names: BTreeMap<_, _> = samples.iter().flatten().map(|(name, (_, noise))| (name, *noise)).collect();
    let audit = |(name, noise): (&String, f64)| {
        let value = |sample: &Sample| sample.get(name).map_or(0.0, |measured| measured.0);
        let mut growth = Growth::new([(name.as_str(), noise)]);
        samples.iter().for_each(|sample| growth.add([value(sample)]));
        let problems = growth.audit().expect("the run is long enough");
        // Files that come and go, such as exports, have means that depend on the moments of the samples.
        let third = samples.len() / 3;
        let (earlier, last) = samples.split_at(samples.len() - third);
        let mean = earlier.iter().rev().take(third).map(value).sum::<f64>() / third as f64;
        let stays_larger = last.iter().all(|sample| mean < value(sample));
        problems.into_iter().filter(move |_| stays_larger)
    };
    names.into_iter().flat_map(audit).collect()
}
