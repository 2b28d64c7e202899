//! The scheduling priorities of a node's threads.

use std::fs;
use std::path::Path;

use abide_test_cluster::{Cluster, Options};

#[tokio::test(flavor = "multi_thread")]
async fn only_compactions_have_a_lower_priority() {
    let options = Options::small().with_config("cpu-limit = 8\nmemory-limit = \"4 GiB\"\n");
    let cluster = Cluster::start(1, options).await;
    let process = Path::new("/proc").join(cluster.id(0).unwrap().to_string());
    let name_and_niceness = |thread: &Path| {
        let stat = fs::read_to_string(thread.join("stat")).ok()?;
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
        let niceness: i32 = fields.split(' ').nth(16)?.parse().ok()?;
        Some((name.to_owned(), niceness))
    };
    let (_, usual) = name_and_niceness(&process).unwrap();
    let mut found: Vec<_> = fs::read_dir(process.join("task"))
        .unwrap()
        .filter_map(|thread| name_and_niceness(&thread.ok()?.path()))
        .filter(|(name, niceness)| *niceness != usual || name.starts_with("rocksdb:"))
        .collect();
    found.sort();
    let low = ("rocksdb:low", 19.min(usual + 10));
    let expected = [("rocksdb:high", usual), low, low, low];
    assert_eq!(found, expected.map(|(name, value)| (name.to_owned(), value)));
}
