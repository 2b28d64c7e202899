//! Runs random programs on Abide and another server, and stores programs with different outcomes. Start it with
//! `scripts/differential`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use abide_test_cluster::{Cluster, Options};
use abide_test_differential::journal;
use abide_test_differential::ledger::Ledger;
use abide_test_differential::minimise::minimise;
use abide_test_differential::peer::Peer;
use abide_test_differential::program::Program;
use abide_test_differential::world::{RunTimeout, World};
use abide_test_differential::{generate, interpreter, model};
use clap::Parser;
use futures::StreamExt;
use futures::stream;
use serde_json::{Value, json};

/// Runs random programs on Abide and another server, and stores programs with different outcomes.
#[derive(Parser)]
struct Arguments {
    /// Seed of the first program. The following programs use the next numbers.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of programs.
    #[arg(long, default_value_t = 100)]
    programs: u64,
    /// Number of concurrent programs.
    #[arg(long, default_value_t = 8)]
    at_a_time: usize,
    /// Program of the other server. Without it, outcomes are only compared with the model.
    #[arg(long, env = "ABIDE_PEER_SERVER")]
    peer: Option<PathBuf>,
    /// Number of Abide nodes.
    #[arg(long, default_value_t = 1)]
    nodes: usize,
    /// Additional lines for Abide's configuration file.
    #[arg(long, default_value = "")]
    config: String,
    /// Folder for programs with different outcomes.
    #[arg(long, default_value = "target/differential")]
    keep: PathBuf,
    /// Compare journals, too.
    #[arg(long)]
    journals: bool,
    /// Run the program in this file instead of random ones.
    #[arg(long)]
    program: Option<PathBuf>,
    /// Timeout of a program.
    #[arg(long, default_value_t = 40)]
    timeout_seconds: u64,
}

struct Comparison {
    abide: World,
    peer: Option<World>,
    timeout: RunTimeout,
    journals: bool,
}

/// The outcomes of a program. `None` means that it timed out.
#[derive(Debug, Clone, PartialEq)]
struct Outcomes {
    abide: Option<Value>,
    peer: Option<Value>,
    model: Option<Value>,
}

impl Outcomes {
    /// Whether Abide differs from the peer, or from the model if there is no peer.
    fn differ(&self) -> bool {
        self.abide != self.peer
    }

    /// Whether a run timed out, which can happen on a busy machine.
    fn is_undecided(&self) -> bool {
        self.abide.is_none() || self.peer.is_none()
    }

    fn to_json(&self) -> Value {
        json!({ "abide": self.abide, "peer": self.peer, "model": self.model })
    }
}

impl Comparison {
    async fn run(&self, name: &str, program: &Program) -> Outcomes {
        let model = model::outcome(program).ok();
        let name_here = format!("a{name}");
        let abide = self.run_on(&self.abide, &name_here, program);
        let peer = async {
            match &self.peer {
                Some(peer) => self.run_on(peer, &format!("p{name}"), program).await,
                None => model.clone(),
            }
        };
        let (abide, peer) = futures::join!(abide, peer);
        Outcomes { abide, peer, model }
    }

    async fn run_on(&self, world: &World, run: &str, program: &Program) -> Option<Value> {
        let mut outcome = world.run(run, program, self.timeout).await;
        if let (Some(outcome), true) = (&mut outcome, self.journals) {
            outcome["invocations"] = journal::of_run(world, run).await;
        }
        world.ledger().close(run);
        outcome
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let ledger = Ledger::default();
    let uri = interpreter::serve(ledger.clone(), "127.0.0.1").await;
    let options = Options::default().with_config(arguments.config.clone());
    let cluster = Cluster::start(arguments.nodes, options).await;
    let nodes = 0..arguments.nodes;
    let deadline = Duration::from_secs(arguments.timeout_seconds);
    let abide = World::new(
        "abide",
        nodes.clone().map(|node| cluster.ingress(node)).collect(),
        nodes.map(|node| cluster.admin(node)).collect(),
        ledger.clone(),
        deadline,
    );
    abide.register(&uri).await;
    let mut peer_process = None;
    let mut peer = None;
    if let Some(program) = &arguments.peer {
        let process = Peer::start(program).await;
        let world = World::new("peer", vec![process.ingress()], vec![process.admin()], ledger, deadline);
        world.register(&uri).await;
        peer = Some(world);
        peer_process = Some(process);
    }
    let comparison = Comparison {
        abide,
        peer,
        timeout: RunTimeout(deadline),
        journals: arguments.journals && peer_process.is_some(),
    };
    let differences = match &arguments.program {
        Some(file) => replay(&comparison, file).await,
        None => explore(&comparison, &arguments).await,
    };
    drop((cluster, peer_process));
    match differences {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

async fn replay(comparison: &Comparison, file: &Path) -> usize {
    let text = fs::read_to_string(file).expect("read the program");
    let mut kept: Value = serde_json::from_str(&text).expect("the program is JSON");
    let program = serde_json::from_value(kept["program"].take()).expect("the file has a valid program");
    let outcomes = comparison.run("replayed", &program).await;
    println!("{:#}", outcomes.to_json());
    usize::from(outcomes.differ())
}

async fn explore(comparison: &Comparison, arguments: &Arguments) -> usize {
    let start = Instant::now();
    let last = arguments.seed + arguments.programs;
    let mut failed = Vec::new();
    let mut unlike_model = 0;
    let mut undecided = Vec::new();
    let mut done = 0;
    let mut outcomes = stream::iter(arguments.seed..last)
        .map(|seed| async move {
            let program = generate::program(seed);
            let outcomes = comparison.run(&seed.to_string(), &program).await;
            (seed, program, outcomes)
        })
        .buffer_unordered(arguments.at_a_time);
    while let Some((seed, program, outcomes)) = outcomes.next().await {
        done += 1;
        if outcomes.is_undecided() {
            println!("seed {seed}: timed out");
            undecided.push(seed);
        } else if outcomes.differ() {
            println!("seed {seed}: Abide and the peer differ");
            failed.push((seed, program, outcomes));
        } else if !comparison.journals && outcomes.abide != outcomes.model {
            println!("seed {seed}: both differ from the model");
            unlike_model += 1;
            keep(arguments, &format!("model-{seed}"), &program, &outcomes);
        }
    }
    drop(outcomes);
    // Repeat them alone, so that a timeout is not caused by other programs.
    for seed in undecided {
        let program = generate::program(seed);
        let outcomes = comparison.run(&format!("{seed}again"), &program).await;
        if outcomes.differ() || outcomes.is_undecided() {
            println!("seed {seed}: differs or times out when it runs alone");
            failed.push((seed, program, outcomes));
        }
    }
    println!(
        "{done} programs in {:?}: {} differ, {unlike_model} differ only from the model",
        start.elapsed(),
        failed.len()
    );
    for (seed, program, outcomes) in &failed {
        keep(arguments, &format!("raw-{seed}"), program, outcomes);
    }
    for (seed, program, _) in failed.iter().take(5) {
        let mut serial = 0;
        let small = minimise(program.clone(), 150, async |candidate: &Program| {
            serial += 1;
            let name = format!("{seed}m{serial}");
            model::outcome(candidate).is_ok() && comparison.run(&name, candidate).await.differ()
        })
        .await;
        let outcomes = comparison.run(&format!("{seed}small"), &small).await;
        keep(arguments, &format!("seed-{seed}"), &small, &outcomes);
    }
    failed.len() + unlike_model
}

fn keep(arguments: &Arguments, name: &str, program: &Program, outcomes: &Outcomes) {
    fs::create_dir_all(&arguments.keep).expect("create the folder");
    let file = arguments.keep.join(format!("{name}.json"));
    let kept = json!({
        "program": program,
        "outcome": outcomes.peer,
        "was": outcomes.abide,
        "model": outcomes.model,
    });
    fs::write(&file, format!("{kept:#}\n")).expect("write the program");
    println!("wrote {}", file.display());
}
