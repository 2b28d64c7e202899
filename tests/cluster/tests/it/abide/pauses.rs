//! How `abide` and the metrics show what an operator has done: pauses, cancellations and kills.

use abide_test_cluster::observe::{eventually, require};
use abide_test_cluster::{Cluster, Language, Options, Services};

use super::{Abide, SLOW};

#[tokio::test(flavor = "multi_thread")]
async fn pauses_are_explained_and_cancellations_are_not_failures() {
    let services = Services::start(Language::Rust).await;
    let cluster = Cluster::start(1, Options::small()).await;
    cluster.register(&services.uri()).await;
    let abide = Abide::at(&cluster, 0);
    // This rule is accepted once the new cluster has enabled its features.
    abide.succeeds("limits set key:RustStore/* --concurrency 1").await;
    check_pause(&abide).await;
    check_cancellations(&cluster, &abide).await;
}

async fn check_pause(abide: &Abide) {
    abide.prints("limits pause key:RustStore/a --note maintenance");
    // Leaders learn of a rule shortly after its change.
    let held = eventually("the pause holds a call", async || {
        abide.prints("call RustStore/a/add 1 --send");
        let held = abide.json("invocations list --status held");
        require(held.len() == 1, &held).map(|()| held[0].clone())
    })
    .await;
    let id = held["id"].as_str().unwrap();
    let cause = "the pause of key:RustStore/a (maintenance)";
    assert_eq!(held["status"], "ready");
    assert_eq!(held["held_by"], cause);
    assert!(abide.prints("limits").contains("paused, inherits its limits"));

    let advice = "limits resume key:RustStore/a";
    for command in ["list", "show", "why"] {
        let output = abide.run(&["invocations", command, id]);
        assert!(output.stderr.contains(&format!("run `abide {advice}` to end {cause}")), "{output:?}");
        assert!(command == "why" || output.stdout.contains(cause), "{output:?}");
    }
    let shortened = abide.run("limits pause key:RustStore/a --until 1h");
    assert!(shortened.stderr.contains("an earlier pause has no end"), "{shortened:?}");
    abide.prints(advice);
    abide.until(id, "succeeded").await;
    assert!(abide.json("invocations list --status held").is_empty());
}

async fn check_cancellations(cluster: &Cluster, abide: &Abide) {
    for (command, ending) in [("cancel", "cancelled"), ("kill", "killed")] {
        let delayed = abide.prints("call RustStore/b/add 1 --delay 1h");
        let running = abide.prints(&["call", "RustStore/b/slowAdd", SLOW, "--send"]);
        abide.until(&running, "running").await;
        // An invocation that ends before its start is not retained, but is counted too.
        abide.prints(&["invocations", command, &delayed, "--yes"]);
        abide.prints(&["invocations", command, &running, "--yes"]);
        abide.until(&running, ending).await;
    }
    // A cancellation has the same status code.
    abide.rejects(&["call", "RustBasics/failTerminal", r#"{"code": 409, "message": "sold out"}"#], 1, "sold out");

    let figures = abide.json("services figures RustStore");
    for field in ["failed", "cancelled"] {
        assert_eq!(figures.iter().map(|row| row[field].as_u64().unwrap()).sum::<u64>(), 4, "{field}");
    }
    let metrics = cluster.api().get(&format!("{}/metrics", cluster.admin(0))).await;
    let text = metrics.text();
    let sum = |name: &str, label: &str| -> u64 {
        let series = text.lines().filter(|line| line.starts_with(name) && line.contains(label));
        series.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    };
    assert_eq!(sum("abide_handler_failures_total", ""), 1);
    assert_eq!(sum("abide_handler_cancellations_total", ""), 4);
    assert_eq!(sum("abide_handler_completions_total", r#"outcome="failed""#), 5);
}
