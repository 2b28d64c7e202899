//! Release 0.6.0 kept each past version of the schema in the log of the metadata, and loaded them all at a start.

use std::fs;
use std::path::PathBuf;

use abide_test_cluster::usage::memory_mib;
use abide_test_cluster::{Application, Cluster, Options, observe};
use abide_test_compatibility::{Programs, Release};
use serde_json::Value;

const MEMORY_MIB: u64 = 512;
const KEPT: usize = 10;

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_release_0_6_has_filled_starts_within_its_memory() {
    let released = Release::server(Release::V0_6);
    let current = Programs::current().path("abide-server");
    let config = format!("memory-limit = \"{MEMORY_MIB}MiB\"");
    let mut cluster = Cluster::prepare(1, Options::small().with_config(config).without_invariants());
    let mut application = Application::start().await;
    restart(&mut cluster, released).await;
    for _ in 0..500 {
        application.release(&cluster, 0, KEPT).await;
    }
    let grown = table_bytes(&cluster);
    assert_eq!(schema(&cluster).await["format"], 1);

    restart(&mut cluster, current.clone()).await;
    observe::until("the old entries have left the disk", async || table_bytes(&cluster) < grown / 10).await;
    release_more(&cluster, &mut application).await;

    restart(&mut cluster, current).await;
    observe::until("the schema is converted", async || schema(&cluster).await["format"] == 5).await;
    assert_eq!(schema(&cluster).await["handlers"].as_array().map(Vec::len), Some(120 + KEPT - 1));
    release_more(&cluster, &mut application).await;
}

async fn restart(cluster: &mut Cluster, server: PathBuf) {
    cluster.kill(0);
    cluster.set_program(0, server);
    cluster.start_nodes().await;
    let peak = memory_mib(cluster.id(0).expect("the node runs"), "VmHWM");
    println!("the start has needed {peak} MiB");
    assert!((1..=MEMORY_MIB).contains(&peak), "the start has needed {peak} MiB");
}

async fn release_more(cluster: &Cluster, application: &mut Application) {
    application.assert_registered(cluster, 0).await;
    application.assert_serves(cluster, 0).await;
    for _ in 0..5 {
        application.release(cluster, 0, KEPT).await;
    }
}

async fn schema(cluster: &Cluster) -> Value {
    serde_json::from_str(&cluster.tool(0, "metadata get schema").await.stdout).expect("the schema is JSON")
}

/// The size of the tables of the metadata's database.
fn table_bytes(cluster: &Cluster) -> u64 {
    let files = fs::read_dir(cluster.data(0).join("metadata")).expect("the node has a metadata server").flatten();
    let tables = files.filter(|file| file.path().extension().is_some_and(|extension| extension == "sst"));
    tables.filter_map(|table| table.metadata().ok()).map(|table| table.len()).sum()
}
