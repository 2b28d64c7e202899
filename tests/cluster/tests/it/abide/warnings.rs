//! Commands that succeed, but warn that they do less than their user expects. The tests follow each advice.

use abide_test_cluster::observe::{eventually, require};
use abide_test_cluster::{Cluster, Language, Options, Services};

use super::Abide;

async fn start(services: &Services) -> (Cluster, Abide) {
    let cluster = Cluster::start(1, Options::small()).await;
    cluster.register(&services.uri()).await;
    let abide = Abide::at(&cluster, 0);
    (cluster, abide)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_without_a_further_run_says_how_to_get_one() {
    let services = Services::start(Language::Rust).await;
    let (_cluster, abide) = start(&services).await;
    let has_count = async |expected: &str| {
        let count = abide.prints("call RustStore/k/add 0");
        require(count == expected, count)
    };
    abide.succeeds("schedules set once RustStore/k/add 1 --interval 1s --max-runs 1").await;
    eventually("the first run", async || has_count("1").await).await;

    let again = abide.run("schedules set once RustStore/k/add 10 --interval 1s --max-runs 1");
    for advice in ["no run is left", "(`--max-runs`) to 2", "abide schedules trigger once"] {
        assert!(again.is_success() && again.stderr.contains(advice), "{again:?}");
    }
    abide.prints("schedules set once RustStore/k/add 10 --interval 1s --max-runs 2");
    eventually("the second run", async || has_count("11").await).await;
    abide.prints("schedules trigger once");
    eventually("the triggered run", async || has_count("21").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_workflows_says_how_to_delete_their_state() {
    let services = Services::start(Language::Rust).await;
    let ((_first, source), (_second, target)) = tokio::join!(start(&services), start(&services));
    source.succeeds("state set RustFlow order step 1").await;
    let copied = target.run(&["state", "copy", "RustFlow", "--from", &source.admin]);
    assert!(
        copied.stderr.contains("never expires") && copied.stderr.contains("abide state clear RustFlow KEY"),
        "{copied:?}"
    );
    assert_eq!(target.json("state get RustFlow").len(), 1);
    target.prints("state clear RustFlow order --yes");
    assert!(target.json("state get RustFlow").is_empty());
}
