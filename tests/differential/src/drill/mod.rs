//! Runs programs while nodes, links, clocks and disks fail.
//!
//! Clients run programs and retry requests until they succeed. A program has only one possible outcome, so the model
//! detects lost and repeated steps. At the end, every request is repeated with its idempotency key and must return the
//! same result. Other clients count, run steps and set timers, and have their own audits. Start at [`run`].

mod rig;
mod schedule;
mod usage;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use abide_test_cluster::{Cluster, Timers, observe};
use futures::future::join_all;
use tokio::sync::Mutex;

use self::rig::Rig;
use self::schedule::Schedule;
use self::usage::Usage;
use crate::ledger::Ledger;
use crate::model;
use crate::world::{Outcome, RunTimeout, World};
use crate::{generate, interpreter};

/// The timeout of a program while nodes restart.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(300);
/// The timeout after which a request is retried at another node.
const REQUEST_DEADLINE: Duration = Duration::from_secs(20);
/// The length of a drill from which memory and descriptors must be level at the end.
const LEVEL_AFTER: Duration = Duration::from_secs(120);

/// The parameters of a drill.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    /// The seed of the programs and the faults.
    pub seed: u64,
    /// How long faults are injected.
    pub duration: Duration,
    /// The number of concurrent programs.
    pub at_a_time: usize,
    /// The number of nodes, at least three.
    pub nodes: usize,
    /// Only kills, stops and freezes nodes. The other faults need root privileges.
    pub only_signals: bool,
}

/// The result of a drill.
#[derive(Debug, Default)]
pub struct Report {
    /// Programs with the expected outcome.
    pub programs: usize,
    /// Programs whose requests were repeated at the end.
    pub repeated: usize,
    /// The number of faults.
    pub faults: usize,
    /// The longest program.
    pub longest: Duration,
    /// The longest time from the end of a fault until the cluster had recovered.
    pub longest_return: Duration,
    /// Descriptions of all violations.
    pub violations: Vec<String>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} programs had the expected outcome, {} were repeated; {} faults; \
             the longest program took {:?}, the longest recovery {:?}; {} violations",
            self.programs,
            self.repeated,
            self.faults,
            self.longest,
            self.longest_return,
            self.violations.len()
        )?;
        self.violations.iter().try_for_each(|violation| writeln!(f, "{violation}"))
    }
}

/// Runs the drill. Panics if the cluster stops serving or does not recover, or if a counter, a step or a timer is
/// wrong.
pub async fn run(plan: Plan) -> Report {
    let mut rig = Rig::start(plan).await;
    let world = register_interpreter(&rig.load.cluster).await;
    let timers = Timers::start(&rig.load.cluster).await;
    let shared = Arc::new(Shared {
        world,
        stop: AtomicBool::new(false),
        next: AtomicU64::new(plan.seed),
        done: Mutex::default(),
    });
    let clients: Vec<_> = (0..plan.at_a_time).map(|_| tokio::spawn(client(Arc::clone(&shared)))).collect();
    let mut report = Report::default();
    breakage(&mut rig, plan, &mut report).await;
    observe::healthy(&rig.load.cluster).await;
    shared.stop.store(true, Ordering::SeqCst);
    for client in clients {
        if let Err(error) = client.await {
            report.violations.push(format!("a client: {error}"));
        }
    }
    audit(&shared, &mut report).await;
    timers.stop_and_audit().await;
    rig.load.clients.stop_and_audit().await;
    let cluster = &mut rig.load.cluster;
    cluster.assert_running();
    if !report.violations.is_empty() {
        for node in 0..plan.nodes {
            println!("--- last lines of node {node}");
            let output = cluster.output(node);
            let lines: Vec<&str> = output.lines().collect();
            println!("{}", lines[lines.len().saturating_sub(60)..].join("\n"));
        }
    }
    report
}

async fn register_interpreter(cluster: &Cluster) -> World {
    let ledger = Ledger::default();
    let uri = interpreter::serve(ledger.clone(), &cluster.test_host()).await;
    let nodes = || 0..cluster.len();
    let mut world = World::new(
        "abide",
        nodes().map(|node| cluster.ingress(node)).collect(),
        nodes().map(|node| cluster.admin(node)).collect(),
        ledger,
        REQUEST_DEADLINE,
    );
    world.retries = true;
    world.register(&uri).await;
    world
}

struct Shared {
    world: World,
    stop: AtomicBool,
    next: AtomicU64,
    done: Mutex<Vec<Done>>,
}

struct Done {
    seed: u64,
    took: Duration,
    outcome: Option<Outcome>,
}

async fn client(shared: Arc<Shared>) {
    while !shared.stop.load(Ordering::SeqCst) {
        let seed = shared.next.fetch_add(1, Ordering::SeqCst);
        let program = generate::program(seed);
        let from = Instant::now();
        let run = format!("k{seed}");
        let outcome = shared.world.run(&run, &program, RunTimeout(PROGRAM_TIMEOUT)).await;
        shared.done.lock().await.push(Done { seed, took: from.elapsed(), outcome });
    }
}

/// Plays rounds of faults until the time is over.
async fn breakage(rig: &mut Rig, plan: Plan, report: &mut Report) {
    let mut schedule = Schedule::new(plan);
    let mut usage = Usage::new();
    let from = Instant::now();
    while from.elapsed() < plan.duration {
        let round = schedule.next_round();
        println!("{} s: {round:?}", from.elapsed().as_secs());
        let recovery = rig.play(&round).await;
        report.faults += round.faults.len();
        report.longest_return = report.longest_return.max(recovery);
        tokio::time::sleep(round.rest).await;
        usage.sample(&rig.load.cluster);
    }
    // In a shorter drill, the caches are still filling.
    let growth = usage.audit();
    if plan.duration >= LEVEL_AFTER {
        report.violations.extend(growth);
    }
}

async fn audit(shared: &Shared, report: &mut Report) {
    let done = std::mem::take(&mut *shared.done.lock().await);
    for done in &done {
        report.longest = report.longest.max(done.took);
        let Done { seed, outcome, .. } = done;
        match outcome {
            None => report.violations.push(format!("seed {seed} timed out after {PROGRAM_TIMEOUT:?}")),
            Some(outcome) => {
                let expected = model::outcome(&generate::program(*seed)).ok();
                if Some(outcome) == expected.as_ref() {
                    report.programs += 1;
                } else {
                    report
                        .violations
                        .push(format!("seed {seed}: {outcome}\n    expected {}", expected.unwrap_or_default()));
                }
            }
        }
    }
    // Repeated requests must return the same results and have no further effect.
    for chunk in done.chunks(16) {
        let again = chunk.iter().map(|done| async {
            let outcome = done.outcome.as_ref()?;
            let program = generate::program(done.seed);
            let run = format!("k{}", done.seed);
            let timeout = RunTimeout(REQUEST_DEADLINE);
            let repeated = shared.world.run(&run, &program, timeout).await;
            Some((done.seed, outcome, repeated))
        });
        for (seed, outcome, repeated) in join_all(again).await.into_iter().flatten() {
            report.repeated += 1;
            if repeated.as_ref() != Some(outcome) {
                report
                    .violations
                    .push(format!("seed {seed}, repeated: {}\n    was {outcome}", repeated.unwrap_or_default()));
            }
        }
    }
}
