//! Fails if leaders move without need. No leader may move under full load. When a node pauses, each leader may move
//! once, and a second time only if the balance requires it (see [`needless_moves`]).
//!
//! Prints the slowest call and the moved leaders of each step. Start it with `scripts/leader-drill`.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use abide_test_cluster::under_load::UnderLoad;
use abide_test_cluster::{Cluster, Load, Options};
use abide_types::NodeId;
use clap::Parser;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;

/// Leaders have settled when none has moved for this time. Longer than a node's failure timeout.
const SETTLED: Duration = Duration::from_secs(8);

/// Fails if leaders move without need.
#[derive(Parser)]
struct Arguments {
    /// Minutes of full load, during which no leader may move.
    #[arg(long, default_value_t = 10.0)]
    minutes: f64,
    /// Number of pauses (`kill -STOP`) between 0.5 and 5 seconds.
    #[arg(long, default_value_t = 20)]
    pauses: u32,
    /// Number of clients at each node under full load.
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// Seed of the pauses.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let mut moved = 0;
    if arguments.minutes > 0.0 {
        moved += full_load(&arguments).await;
    }
    if arguments.pauses > 0 {
        moved += pauses(&arguments).await;
    }
    match moved {
        0 => ExitCode::SUCCESS,
        _ => {
            eprintln!("leader-drill: leaders moved {moved} times too often");
            ExitCode::FAILURE
        }
    }
}

/// Returns how often leaders moved.
async fn full_load(arguments: &Arguments) -> usize {
    let load = Load { clients: arguments.clients, pause: Duration::ZERO, ..Load::default() };
    let drill = UnderLoad::with(Cluster::prepare(3, Options::default()), load).await;
    let mut history = History::new(&drill.cluster, 0).await;
    let begun = Instant::now();
    let before = drill.clients.acknowledged();
    tokio::time::sleep(Duration::from_secs_f64(arguments.minutes * 60.0)).await;
    let calls = drill.clients.acknowledged() - before;
    let moves = history.moves(&drill.cluster, 0).await;
    let (slowest, operation) = drill.clients.take_longest_wait();
    println!(
        "full load for {:?}: {} calls per second, slowest {slowest:?} ({operation}), moved leaders {moves:?}",
        begun.elapsed(),
        calls as u64 / begun.elapsed().as_secs().max(1)
    );
    if !moves.is_empty() {
        explain(&drill.cluster);
    }
    drill.finish().await;
    moves.values().map(Vec::len).sum()
}

/// Returns how often a leader moved again without need in a pause.
async fn pauses(arguments: &Arguments) -> usize {
    let mut random = StdRng::seed_from_u64(arguments.seed);
    let drill = UnderLoad::start(Options::default()).await;
    let mut too_often = 0;
    for _ in 0..arguments.pauses {
        let node = random.random_range(0..drill.cluster.len());
        let length = Duration::from_millis(random.random_range(500..=5000));
        let observer = (node + 1) % drill.cluster.len();
        let mut history = History::new(&drill.cluster, observer).await;
        let before = leaders(&drill.cluster).await;
        drill.clients.expect_down(node);
        drill.cluster.pause(node);
        tokio::time::sleep(length).await;
        drill.cluster.resume(node);
        let moves = history.settled(&drill.cluster, observer).await;
        drill.clients.expect_up(node);
        let needless = needless_moves(&before, &moves, drill.cluster.len());
        if needless > 0 {
            explain(&drill.cluster);
        }
        too_often += needless;
        let (slowest, _) = drill.clients.take_longest_wait();
        println!(
            "node {} paused for {length:?}: slowest call at another node {slowest:?}, moved leaders {moves:?}",
            node + 1
        );
    }
    drill.finish().await;
    too_often
}

/// Counts the partitions whose leader has moved more often than one pause requires.
///
/// A node that leads more than its share must first give away partitions that have not moved, but it may have too few.
/// For example, N3 leads nothing for 30 seconds after its own pause. If N1 pauses in that time, N3 takes all 12 of its
/// partitions, and later returns four of the same ones.
fn needless_moves(before: &BTreeMap<u64, NodeId>, moves: &Moves, node_count: usize) -> usize {
    let share = before.len() / node_count;
    let had_no_choice = |node: &NodeId| {
        let led_before = before.values().filter(|leader| *leader == node).count();
        let has_unmoved = before.iter().any(|(partition, leader)| leader == node && !moves.contains_key(partition));
        let kept = moves.values().filter(|leaders| leaders.last() == Some(node)).count();
        led_before < share && !has_unmoved && kept >= share
    };
    let is_needed = |leaders: &[NodeId]| match leaders {
        [_] => true,
        [first, second] => first != second && had_no_choice(first),
        _ => false,
    };
    moves.values().filter(|leaders| !is_needed(leaders)).count()
}

/// Prints the warnings of each node, and what its controller has seen. The logs are deleted with the cluster.
fn explain(cluster: &Cluster) {
    for node in 0..cluster.len() {
        for line in cluster.output(node).lines() {
            if ["abide_controller", "WARN", "ERROR"].iter().any(|marker| line.contains(marker)) {
                eprintln!("{}: {line}", cluster.name(node));
            }
        }
    }
}

/// The leader of each partition.
async fn leaders(cluster: &Cluster) -> BTreeMap<u64, NodeId> {
    let mut leaders = BTreeMap::new();
    for row in cluster.operator("partitions list").await {
        let partition = row["partition"].as_u64().expect("a partition");
        let leader = row["leader"].as_str().expect("a leader");
        leaders.insert(partition, leader.parse().expect("the id of a node"));
    }
    assert!(!leaders.is_empty(), "no partition is listed");
    leaders
}

/// The new leaders of each partition, in order.
type Moves = BTreeMap<u64, Vec<NodeId>>;

/// The changes of leaders as one node sees them.
struct History {
    after: String,
}

impl History {
    async fn new(cluster: &Cluster, observer: usize) -> Self {
        let mut history = Self { after: "0".to_owned() };
        history.moves(cluster, observer).await;
        history
    }

    /// The changes since the last call.
    async fn moves(&mut self, cluster: &Cluster, observer: usize) -> Moves {
        let url = format!("{}/api/v1/cluster/events?after={}", cluster.admin(observer), self.after);
        let answer = cluster.api().get(&url).await.expect_success();
        self.after = answer["next"].as_str().expect("a position").to_owned();
        let mut moves = Moves::new();
        for event in answer["events"].as_array().expect("a list") {
            if let (Some(partition), Some(node)) = (event["partition"].as_u64(), event["node"].as_str())
                && is_leader_change(event)
            {
                moves.entry(partition).or_default().push(node.parse().expect("the id of a node"));
            }
        }
        moves
    }

    /// The changes until no leader has moved for [`SETTLED`].
    async fn settled(&mut self, cluster: &Cluster, observer: usize) -> Moves {
        let mut all = Moves::new();
        let mut last = Instant::now();
        while last.elapsed() < SETTLED {
            tokio::time::sleep(Duration::from_millis(200)).await;
            for (partition, nodes) in self.moves(cluster, observer).await {
                all.entry(partition).or_default().extend(nodes);
                last = Instant::now();
            }
        }
        all
    }
}

fn is_leader_change(event: &Value) -> bool {
    event["kind"] == "leader-changed"
}
