//! Ordinary input is accepted, and the commands print how they have read it.

use abide_test_cluster::{Cluster, Language, Options, Services};

use super::Abide;

#[tokio::test(flavor = "multi_thread")]
async fn ordinary_input_is_accepted_and_shown() {
    let services = Services::start(Language::Lifecycle).await;
    let cluster = Cluster::start(1, Options::small()).await;
    cluster.register(&services.uri()).await;
    let abide = Abide::at(&cluster, 0);
    limits(&abide).await;
    names(&abide);

    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path().to_str().unwrap();
    let schedule = ["backup", "schedule", "--every", "1h", "--to", folder];
    assert_eq!(cluster.operator(&schedule).await[0]["to"], format!("file://{folder}"));
}

async fn limits(abide: &Abide) {
    let set = "limits set t --rate 1.000/s --concurrency 1,200";
    // Rates are enabled shortly after the start.
    abide.succeeds(set).await;
    let set = abide.run(set);
    assert_eq!(set.stdout, "scope t changed: 1200 at once, 1/second\n");
    assert!(set.stderr.contains("warning: the rate is 1/second"), "{}", set.stderr);
    let pause = |until| abide.run(&["limits", "pause", "t", "--until", until]);
    assert!(pause("2h ago").stderr.contains("is in the past"));
    let paused = pause("tomorrow 9:00").stdout;
    assert!(paused.contains(" 09:00 ") && paused.contains(", in "), "{paused}");
}

fn names(abide: &Abide) {
    for name in ["Müller", "张三"] {
        let label = format!("x-abide-label-customer: {name}");
        abide.prints(&["call", "TsStore/a/add", "1", "-H", &label]);
        assert_eq!(abide.json(&["invocations", "list", name]).len(), 1);
    }
    for key in ["b\nc\u{202e}".to_owned(), "k".repeat(60_000)] {
        abide.prints(&["call", &format!("TsStore/{key}/add"), "1"]);
    }
    for (command, lines) in [("invocations list", 5), ("state get TsStore", 4)] {
        let listed = abide.prints(command);
        assert_eq!(listed.lines().count(), lines, "{listed}");
        assert!(listed.contains(r"b\nc\u202e") && listed.len() < 2000, "{listed}");
    }
}
