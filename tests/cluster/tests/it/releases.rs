//! Releases versions of a workflow with `abide` while orders are in flight: an incompatible one, a buggy one, a good
//! one.

mod checks;
mod dropped_handlers;
mod ramps;
mod registration;
mod rollbacks;
mod settings;

use std::collections::BTreeSet;
use std::time::Duration;

use abide_test_cluster::observe::{eventually, until};
use abide_test_cluster::{Cluster, Language, Options, Services};
use http::Method;
use serde_json::{Value, json};

use crate::abide::Abide;

const WAITING: usize = 12;

/// A cluster with the first version.
struct Shop {
    cluster: Cluster,
    services: Services,
    abide: Abide,
    /// The node that gets the requests.
    node: usize,
}

impl Shop {
    async fn open(nodes: usize) -> Shop {
        Shop::with(nodes, "first").await
    }

    async fn with(nodes: usize, version: &str) -> Shop {
        let services = Services::start(Language::Orders).await;
        let cluster = Cluster::start(nodes, Options::small()).await;
        // The test kills the leader.
        let node = (cluster.metadata_leader().await + 1) % nodes;
        let abide = Abide::at(&cluster, node);
        let shop = Shop { cluster, services, abide, node };
        shop.abide.prints(&["services", "register", &shop.url(version)]);
        shop
    }

    fn url(&self, version: &str) -> String {
        format!("{}/{version}", self.services.uri())
    }

    fn standby(&self, version: &str) -> String {
        let url = self.url(version);
        self.abide.prints(&["services", "register", &url, "--standby"]);
        assert_eq!(deployment(&self.abide, &url)["state"], "standby");
        url
    }

    async fn order(&self, key: &str, waits_for: &str) -> String {
        let target = format!("Order/{key}/run");
        self.cluster.send(self.node, &target, &json!(waits_for)).await
    }

    /// The version that completes an order.
    async fn result(&self, id: &str) -> Value {
        self.cluster.attach(self.node, id).await.expect_success()
    }

    fn count(&self, status: &str) -> usize {
        let list = ["invocations", "--handler", "run", "--status", status, "--limit", "1000"];
        self.abide.json(&list).len()
    }

    async fn until(&self, what: &str, holds: impl Fn() -> bool) {
        until(what, async || holds()).await;
    }

    fn steps(&self) -> Vec<String> {
        let output = self.services.output();
        let steps = output.lines().filter_map(|line| line.strip_prefix("ran "));
        steps.map(str::to_owned).collect()
    }
}

fn deployment(abide: &Abide, url: &str) -> Value {
    let mut all = abide.json("deployments").into_iter();
    all.find(|deployment| deployment["address"].as_str().unwrap().trim_end_matches('/') == url).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_releases_are_seen_undone_and_repaired() {
    let mut shop = Shop::open(3).await;
    let mut waiting = Vec::new();
    for number in 0..WAITING {
        waiting.push(shop.order(&format!("w{number}"), "approval").await);
    }
    shop.until("all wait", || shop.count("suspended") == WAITING).await;

    the_incompatible_one_gets_nothing(&shop);
    the_buggy_one_is_rolled_back(&mut shop).await;
    the_good_one_takes_over(&shop).await;

    for (number, id) in waiting.iter().enumerate() {
        shop.abide.prints(&["call", &format!("Order/w{number}/approve")]);
        assert_eq!(shop.result(id).await, "good");
    }
    shop.until("all have completed", || shop.count("unfinished") == 0).await;
    assert_eq!(shop.count("failed"), 0);
    let steps = shop.steps();
    assert_eq!(steps.len(), 2 * shop.count("succeeded"));
    assert_eq!(steps.len(), BTreeSet::from_iter(&steps).len(), "{steps:?}");
    assert_eq!(shop.abide.json("deployments").len(), 1);
}

fn the_incompatible_one_gets_nothing(shop: &Shop) {
    let abide = &shop.abide;
    let url = shop.standby("incompatible");
    let check = abide.run(&["deployments", "check", &url]);
    assert_eq!(check.code, Some(1), "{}", check.stderr);
    let difference = "step 1 is Run 'reserve', but the handler has Run 'validate' here";
    let line = format!("{WAITING} invocations of Order/run incompatible: {difference}");
    assert!(check.stdout.starts_with(&line), "{}", check.stdout);
    let further = Vec::from_iter(check.stdout.lines().skip(1));
    assert!(matches!(further[..], [reason] if reason.starts_with("  the SDK says: ")), "{}", check.stdout);
    let first = shop.url("first");
    abide.rejects(&["deployments", "move", &first, "--to", &url], 1, "0 of 12 moved");
    abide.rejects(&["deployments", "remove", &first], 1, "new invocations");
    abide.prints(&["deployments", "remove", &url]);
    assert_eq!(shop.steps().len(), WAITING);
}

async fn the_buggy_one_is_rolled_back(shop: &mut Shop) {
    let url = shop.standby("buggy");
    // The bug is behind the recorded steps.
    let check = shop.abide.prints(&["deployments", "check", &url]);
    assert_eq!(check, "12 compatible, 0 incompatible, 0 unknown");
    let ramp = format!("deployments ramp {url} --steps 50,100 --every 1h");
    shop.abide.prints(&ramp);
    let leader = shop.cluster.metadata_leader().await;
    shop.cluster.kill_and_restart(leader).await;
    // A leader that moves back later would interrupt steps, which then run twice.
    eventually("the restarted node leads", async || {
        for partition in 0..Options::FEW_PARTITIONS {
            if shop.cluster.leader_of(partition.into()).await.node == leader {
                return Ok(());
            }
        }
        Err("it leads no partition".to_owned())
    })
    .await;
    assert_eq!(deployment(&shop.abide, &url)["state"], "candidate");

    for number in 0..120 {
        shop.order(&format!("r{number}"), "nothing").await;
    }
    // Any node may lead the partition of the next order.
    for node in 0..shop.cluster.len() {
        let abide = Abide::at(&shop.cluster, node);
        shop.until("it rolls back", || deployment(&abide, &url)["state"] == "standby").await;
    }
    let id = shop.order("after", "nothing").await;
    assert_eq!(shop.result(&id).await, "first");
    shop.until("the failing ones have paused", || shop.count("unfinished") == WAITING + shop.count("paused")).await;
    let paused = shop.abide.json("invocations --status paused");
    let why = shop.abide.run(&["invocations", "why", paused[0]["id"].as_str().unwrap()]);
    let why = why.stdout + &why.stderr;
    assert!(why.contains("cannot read the amount"), "{why}");
    assert!(why.contains("deployments move"), "{why}");
    shop.abide.rejects(&["deployments", "remove", &url], 1, "unfinished");
}

async fn the_good_one_takes_over(shop: &Shop) {
    let abide = &shop.abide;
    let good = shop.standby("good");
    abide.prints(&format!("deployments ramp {good} --steps 5,25,100 --every 1s --min-invocations 0 --wait"));
    abide.prints("deployments rollback");
    assert_eq!(deployment(&shop.abide, &shop.url("first"))["state"], "current");
    abide.prints(&["deployments", "promote", &good]);
    for old in ["buggy", "first"].map(|version| shop.url(version)) {
        let command = ["deployments", "move", &old, "--to", &good, "--resume"];
        let planned = abide.json(&[&command[..], &["--dry-run"]].concat());
        assert!(planned.len() >= 3, "{planned:?}");
        assert_eq!(abide.json(&command).len(), planned.len());
        abide.prints(&["deployments", "remove", &old]);
    }
    shop.until("the moved ones have ended", || shop.count("unfinished") == WAITING).await;
    let figures = abide.json("services figures Order");
    let sum = |field: &str| figures.iter().map(|row| row[field].as_u64().unwrap()).sum::<u64>();
    assert!(sum("failed_attempts") >= 9 && sum("succeeded") >= 100, "{figures:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ramp_counts_each_of_its_invocations_once() {
    let shop = Shop::open(1).await;
    let mut ids = vec![shop.order("earlier", "sleep").await];
    shop.until("it sleeps", || shop.count("suspended") == 1).await;
    let url = shop.standby("buggy");
    shop.abide.prints(&["deployments", "ramp", &url, "--steps", "50"]);
    for number in 0..WAITING {
        ids.push(shop.order(&format!("s{number}"), "sleep").await);
    }
    shop.until("all sleep", || shop.count("suspended") == ids.len()).await;
    for id in &ids {
        shop.abide.prints(&["invocations", "wake", id]);
    }
    shop.until("none runs", || shop.count("succeeded") + shop.count("paused") == ids.len()).await;
    let ramp = &deployment(&shop.abide, &url)["ramp"];
    let paused = shop.count("paused");
    let counts = |side: &str| ["attempted", "failing", "succeeded"].map(|field| ramp[side][field].clone());
    assert_eq!(counts("candidate"), [paused, paused, 0]);
    assert_eq!(counts("current"), [WAITING - paused, 0, WAITING - paused]);
}

#[tokio::test(flavor = "multi_thread")]
async fn invocations_are_found_by_name_and_repaired() {
    let mut shop = Shop::open(1).await;
    let abide = &shop.abide;
    let label = ["-H", "x-abide-label-customer: o'brien %"];
    let send = ["call", "Order/A-1042/run", "\"sleep\"", "--send"];
    let sleeping = abide.prints(&[&send[..], &label].concat());
    let awaiting = shop.order("A-1043", "awakeable").await;
    shop.until("both wait", || shop.count("suspended") == 2).await;
    let repeated = abide.run(&send).stderr;
    assert!(repeated.contains("nothing has started") && repeated.contains(&sleeping), "{repeated}");
    let forced = abide.run(&["services", "register", &shop.url("first"), "--force"]).stderr;
    assert!(forced.contains("2 unfinished invocations. Run `abide deployments check dp_"), "{forced}");
    for name in ["A-1042", "Order/A-1042", "o'brien %", "customer=o'brien %"] {
        let found = abide.json(&["invocations", name]);
        assert_eq!(found.iter().map(|item| &item["id"]).collect::<Vec<_>>(), [&sleeping], "{name}");
    }
    assert_eq!(abide.json("invocations A-104").len(), 0);
    labels_are_limited(&shop).await;
    an_export_replays(&shop, &sleeping);

    let first = shop.url("first");
    let good = shop.standby("good");
    let command = ["deployments", "move", &first, "--to", &good];
    abide.rejects(&command, 1, "1 of 2 moved");
    let refusal = abide.run(&command).stderr;
    let (_, advised) = refusal.split_once("run `abide ").unwrap();
    abide.prints(&format!("{} --yes", advised.split('`').next().unwrap()));

    abide.rejects(&["invocations", "wake", &awaiting], 1, "sleep");
    abide.prints("invocations wake Order/A-1042");
    assert_eq!(shop.result(&sleeping).await, "good");
    let why = abide.prints("invocations why Order/A-1043");
    assert!(why.contains("sign_"), "{why}");
    abide.prints(&["invocations", "complete", &awaiting, "\"yes\""]);
    assert_eq!(shop.result(&awaiting).await, "good");

    shop.order("B-1", "approval").await;
    shop.order("B-2", "approval").await;
    let kill = ["invocations", "kill", "--service", "Order"];
    let asked = abide.run(&kill);
    assert!(asked.stderr.contains("2 invocations"), "{}", asked.stderr);
    assert_eq!(shop.count("unfinished"), 2);
    abide.prints(&[&kill[..], &["--yes"]].concat());
    assert_eq!(shop.count("failed"), 2);
    shop.cluster.assert_running();
}

async fn labels_are_limited(shop: &Shop) {
    let url = format!("{}/Order/labelled/run/send", shop.cluster.ingress(0));
    let names: Vec<_> = (0..9).map(|number| format!("x-abide-label-n{number}")).collect();
    let many = names.iter().map(|name| (name.as_str(), "v"));
    let long = "v".repeat(129);
    for mut headers in [many.collect(), vec![("x-abide-label-n", long.as_str())]] {
        headers.push(("content-type", "application/json"));
        let answer = shop.cluster.api().request(Method::POST, &url, &headers, "\"nothing\"");
        assert!(answer.await.unwrap().expect_status(400).text().contains("label"));
    }
}

fn an_export_replays(shop: &Shop, id: &str) {
    let abide = &shop.abide;
    let file = shop.cluster.folder().join("export.json");
    let export = abide.prints(&["invocations", "export", id]);
    std::fs::write(&file, &export).unwrap();
    let replay =
        |version: &str| abide.run(&["invocations", "replay", file.to_str().unwrap(), "--at", &shop.url(version)]);
    let good = replay("good");
    let bad = replay("incompatible");
    assert_eq!((good.code, bad.code), (Some(0), Some(1)), "{}", good.stderr);
    assert!(bad.stdout.starts_with("incompatible: step 1"), "{}", bad.stdout);
    std::fs::write(&file, &export[..export.len() / 2]).unwrap();
    let damaged = replay("good");
    assert_eq!((damaged.code, damaged.stdout.as_str()), (Some(1), ""));
    assert_eq!(shop.steps().len(), 2);
}
