//! Full disks recover when their data is deleted, and damaged logs are restored.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;

use abide_test_cluster::disk::SmallDisk;
use abide_test_cluster::observe::{self, eventually, metric, require};
use abide_test_cluster::{Cluster, Language, Options, Services};
use http::Method;
use serde_json::{Value, json};

const MIB: u64 = 1 << 20;
/// The default of `log-server.min-free-space`.
const RESERVE: u64 = 512 * MIB;
const CALLS: u64 = 30;
const EXPIRED: &str = "abide_partition_expired_invocations_total";

/// A megabyte that differs for each call.
fn text(call: u64) -> String {
    let word = |number: u64| {
        let mut hasher = DefaultHasher::new();
        (call, number).hash(&mut hasher);
        format!("{:016x}", hasher.finish())
    };
    (0..MIB / 16).map(word).collect()
}

/// A cluster in which some nodes have a small disk.
struct Disks {
    cluster: Cluster,
    disks: Vec<SmallDisk>,
    full: &'static [usize],
    invocations: Vec<String>,
    _services: Services,
}

impl Disks {
    /// Stores invocations with this retention, and then fills the disks of the nodes `full` to 10 MiB below their
    /// limit.
    async fn filled(nodes: usize, full: &'static [usize], retention: &str) -> Self {
        let services = Services::start(Language::Chats).await;
        let mut cluster = Cluster::prepare(nodes, Options::small().with_partitions(1));
        let mount = |node: &usize| SmallDisk::try_mount(&cluster.data(*node), 1024 * MIB).unwrap();
        let disks: Vec<SmallDisk> = full.iter().map(mount).collect();
        cluster.start_nodes().await;
        cluster.register(&services.uri()).await;
        let change = json!({"journal_retention": retention, "idempotency_retention": retention});
        cluster.configure(Method::PATCH, "/services/Brief", &change).await;
        let mut invocations = Vec::new();
        let mut before_last = None;
        for call in 0..CALLS {
            if call == CALLS - 1 {
                before_last = cluster.operator("partitions list").await[0]["applied"].as_u64();
            }
            let id = cluster.send(0, "Brief/k/echo", &json!(text(call))).await;
            cluster.attach(0, &id).await.expect_success();
            invocations.push(id);
        }
        // Afterwards, only the deletion of the invocations can free space. The last few small records are never
        // trimmed.
        eventually("the log is trimmed", async || {
            let logs = cluster.operator("logs describe").await;
            let trimmed = observe::trimmed_everywhere(&logs[0]);
            require(before_last.is_some() && before_last < trimmed, (before_last, trimmed))
        })
        .await;
        cluster.operator("storage compact").await;
        for (disk, node) in disks.iter().zip(full) {
            disk.fill(RESERVE - 10 * MIB).unwrap();
            observe::logged(&cluster, *node, "disk nearly full").await;
        }
        Self { cluster, disks, full, invocations, _services: services }
    }

    async fn purge(&self) {
        for id in &self.invocations {
            self.cluster.operate(0, id, "purge").await.expect_status(200);
        }
    }

    async fn wait_for_recovery(&self) {
        for (disk, node) in self.disks.iter().zip(self.full) {
            eventually(&format!("node {node} has space"), async || {
                let free = disk.free().unwrap();
                require(free > RESERVE, free / MIB)
            })
            .await;
        }
        // A small disk always has the warning that it is nearly full.
        eventually("no other problem is left", async || {
            let problems = observe::status(&self.cluster, 0).await?["problems"].take();
            let mut all = problems.as_array().into_iter().flatten();
            let is_minor = |problem: &Value| problem["code"] == "disk-nearly-full" || problem["severity"] == "notice";
            require(all.all(is_minor), &problems)
        })
        .await;
        let echo = self.cluster.call(0, "Brief/k/echo", &json!("again")).await;
        assert_eq!(echo.expect_success(), "again");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_with_a_full_disk_restarts_and_recovers_when_its_data_expires() {
    let mut disks = Disks::filled(1, &[0], "90s").await;
    assert_eq!(metric(&disks.cluster, 0, EXPIRED).await, 0.0);
    disks.cluster.kill(0);
    disks.cluster.start_node(0);
    disks.wait_for_recovery().await;
    assert!(metric(&disks.cluster, 0, EXPIRED).await > 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn three_full_disks_recover_after_a_purge() {
    let disks = Disks::filled(3, &[0, 1, 2], "1d").await;
    disks.cluster.operator("storage compact").await;
    disks.purge().await;
    disks.wait_for_recovery().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_with_a_full_disk_recovers_after_a_purge() {
    let disks = Disks::filled(3, &[1, 2], "1d").await;
    // Only one disk stays full, and the quorum does not need it.
    let leader = disks.cluster.leader_of(0).await.node;
    disks.disks[usize::from(leader == 2)].make_room().unwrap();
    for call in CALLS..CALLS + 5 {
        let id = disks.cluster.send(0, "Brief/k/echo", &json!(text(call))).await;
        disks.cluster.attach(0, &id).await.expect_success();
    }
    disks.purge().await;
    disks.wait_for_recovery().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_file_of_the_log_is_restored() {
    let services = Services::start(Language::Chats).await;
    let options = Options::small().with_config("worker.durability-mode = \"none\"");
    let cluster = Cluster::start(3, options.with_partitions(1)).await;
    cluster.register(&services.uri()).await;
    let journal = cluster.data(2).join("log/journal");
    let mut call = 0;
    let sealed: PathBuf = eventually("a file is sealed", async || {
        call += 1;
        let echo = cluster.call(0, "Brief/k/echo", &json!(text(call))).await;
        echo.expect_success();
        let mut files = std::fs::read_dir(&journal).unwrap().map(|entry| entry.unwrap().path());
        let sealed = files.find(|path| path.extension().is_some_and(|extension| extension == "sealed"));
        sealed.ok_or_else(|| "none".to_owned())
    })
    .await;
    std::fs::remove_file(sealed).unwrap();
    let problem = observe::problem(&cluster, 0, "log-copies-restored").await;
    assert!(problem["message"].as_str().unwrap().contains(cluster.name(2)), "{problem}");
    assert!(metric(&cluster, 2, "abide_log_server_restored_records_total").await > 0.0);
    observe::healthy(&cluster).await;
}
