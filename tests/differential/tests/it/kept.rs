//! Runs the programs in `programs/`, which once revealed a difference, and some random ones. Each must have its
//! expected outcome. Nodes are not killed here; see `drill.rs`.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use abide_test_cluster::{Cluster, Options};
use abide_test_differential::ledger::Ledger;
use abide_test_differential::program::Program;
use abide_test_differential::world::{RunTimeout, World};
use abide_test_differential::{generate, interpreter, model};
use futures::{StreamExt, stream};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(120);

/// The seeds of the random programs.
const SEEDS: std::ops::Range<u64> = 1..21;

fn stored() -> Vec<(String, Program, Value)> {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("programs");
    let mut files: Vec<PathBuf> = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "json"))
        .collect();
    files.sort();
    files
        .into_iter()
        .map(|file| {
            let mut stored: Value = serde_json::from_str(&fs::read_to_string(&file).unwrap()).unwrap();
            let program = serde_json::from_value(stored["program"].take()).unwrap();
            let name = file.file_stem().unwrap().to_string_lossy().into_owned();
            (name, program, stored["outcome"].take())
        })
        .collect()
}

async fn world(nodes: usize, config: &str) -> (Cluster, World) {
    let ledger = Ledger::default();
    let uri = interpreter::serve(ledger.clone(), "127.0.0.1").await;
    let options = Options::small().with_config(config);
    let cluster = Cluster::start(nodes, options).await;
    let world = World::new(
        "abide",
        (0..nodes).map(|node| cluster.ingress(node)).collect(),
        (0..nodes).map(|node| cluster.admin(node)).collect(),
        ledger,
        TIMEOUT,
    );
    world.register(&uri).await;
    (cluster, world)
}

/// Runs some programs concurrently. Panics on the first unexpected outcome.
async fn check(world: &World, programs: Vec<(String, Program, Value)>) {
    let mut outcomes = stream::iter(programs)
        .map(|(name, program, expected)| async move {
            let outcome = world.run(&name, &program, RunTimeout(TIMEOUT)).await;
            (name, expected, outcome)
        })
        .buffer_unordered(4);
    while let Some((name, expected, outcome)) = outcomes.next().await {
        let outcome = outcome.unwrap_or_else(|| panic!("{name} timed out"));
        assert_eq!(outcome, expected, "{name}");
    }
}

fn random() -> Vec<(String, Program, Value)> {
    SEEDS
        .map(|seed| {
            let program = generate::program(seed);
            let expected = model::outcome(&program).unwrap();
            (format!("random-{seed}"), program, expected)
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_have_the_expected_outcome() {
    let (mut cluster, world) = world(1, "").await;
    check(&world, stored()).await;
    check(&world, random()).await;
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn suspension_does_not_change_outcomes() {
    let (mut cluster, world) = world(1, "worker.invoker.inactivity-timeout = \"0s\"").await;
    check(&world, random()).await;
    cluster.assert_running();
}

#[test]
fn the_model_computes_the_stored_outcomes() {
    for (name, program, expected) in stored() {
        assert_eq!(model::outcome(&program), Ok(expected), "{name}");
    }
}
