//! Invocations that remain on a release after its rollback.

use abide_test_cluster::observe::require;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_counts_what_remains_and_prints_the_command_that_moves_it() {
    let shop = Shop::open(1).await;
    let abide = &shop.abide;
    let mut ids = vec![shop.order("earlier", "sleep").await];
    shop.until("it sleeps", || shop.count("suspended") == 1).await;
    abide.prints(&["services", "register", &shop.url("buggy")]);
    for key in ["a", "b", "c"] {
        ids.push(shop.order(key, "sleep").await);
    }
    shop.order("stuck", "nothing").await;
    let counts = || (shop.count("suspended"), shop.count("paused"));
    shop.until("all wait", || counts() == (4, 1)).await;
    assert_eq!(abide.json("incidents").len(), 1);

    let said = abide.run("deployments rollback").stderr;
    assert!(said.contains("4 unfinished invocations"), "{said}");
    let incidents = async || {
        let is_listed = async || {
            let found = abide.json("incidents");
            let stranded = found.iter().any(|incident| incident["kind"] == "stranded");
            require(stranded, &found).map(|()| found)
        };
        eventually("the stranded invocations are listed", is_listed).await
    };
    let run = |incident: &Value, more: &str| {
        let command = incident["command"].as_str().unwrap();
        abide.prints(&format!("{}{more}", command.strip_prefix("abide ").unwrap()))
    };
    assert_eq!(run(&incidents().await[0], " --yes"), "1 invocation resumed");
    shop.until("it completes", || shop.count("succeeded") == 1).await;

    let found = incidents().await;
    assert_eq!((found.len(), &found[0]["count"]), (1, &json!(3)));
    // One invocation was paused at the time of the rollback.
    let command = found[0]["command"].as_str().unwrap();
    assert!(said.contains(&format!("{command} --resume")), "{said}");
    assert!(abide.prints("incidents").contains("Order/run: 3 left on a withdrawn release"));
    assert_eq!(run(&found[0], ""), "3 of 3 moved");
    shop.until("no incident is left", || abide.json("incidents").is_empty()).await;
    for id in &ids {
        abide.prints(&["invocations", "wake", id]);
        assert_eq!(shop.result(id).await, "first");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_command_also_moves_an_invocation_that_has_not_suspended_yet() {
    let shop = Shop::open(1).await;
    let abide = &shop.abide;
    abide.prints(&["services", "register", &shop.url("buggy")]);
    let patient = json!({"inactivity_timeout": "10m"});
    shop.cluster.configure(http::Method::PATCH, "/services/Order", &patient).await;
    let id = shop.order("a", "sleep").await;
    let sleeps = "select count(*) as found from sys_journal where entry_type = 'Command: Sleep'";
    abide_test_cluster::observe::wait_for(&shop.cluster, 0, sleeps, 1).await;
    assert_eq!(shop.count("running"), 1);

    let said = abide.run("deployments rollback").stderr;
    let (_, command) = said.trim_end().rsplit_once("abide ").unwrap();
    let refused = abide.run(&command.replace(" --interrupt", ""));
    assert!(format!("{refused:?}").contains("an attempt is running"), "{refused:?}");
    assert_eq!(abide.prints(&format!("{command} --dry-run")), "1 of 1 would move");
    assert_eq!(abide.prints(command), "1 of 1 moved");
    abide.prints(&["invocations", "wake", &id]);
    assert_eq!(shop.result(&id).await, "first");
}
