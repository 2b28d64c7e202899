//! The removal of deployments that nothing needs.

use abide_test_cluster::observe::until;
use abide_test_cluster::{Cluster, Language, Options, Services};
use http::Method;
use serde_json::{Value, json};

use crate::abide::Abide;

/// A node with the versions of a cart. The version `shipping` has the handler `ship`, which `old` lacks.
struct Shop {
    cluster: Cluster,
    services: Services,
    abide: Abide,
}

impl Shop {
    async fn open() -> Self {
        let services = Services::start(Language::Orders).await;
        let cluster = Cluster::start(1, Options::small()).await;
        let abide = Abide::at(&cluster, 0);
        Self { cluster, services, abide }
    }

    /// Registers `VERSION/NAME`, and returns the id of the deployment.
    async fn release(&self, path: &str) -> String {
        let registered = self.cluster.register(&format!("{}/{path}", self.services.uri())).await;
        registered["id"].as_str().unwrap().to_owned()
    }

    /// The ids in the output of a command.
    fn ids(&self, command: &str) -> Vec<Value> {
        self.abide.json(command).into_iter().map(|line| line["id"].clone()).collect()
    }

    #[track_caller]
    fn expect_needs(&self, id: &str, needs: &str) {
        let list = self.abide.prints("deployments");
        assert!(list.lines().any(|line| line.starts_with(id) && line.trim_end().ends_with(needs)), "{list}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn accepted_work_finishes_after_a_prune() {
    let shop = Shop::open().await;
    let Shop { cluster, abide, .. } = &shop;
    let pinned = shop.release("old/1").await;
    let suspended = cluster.send(0, "Cart/1/pay", &json!("waits")).await;
    until("it waits", async || shop.ids("invocations --status suspended").len() == 1).await;
    let unneeded = shop.release("shipping/2").await;
    let delayed = abide.prints("call Cart/2/ship 0 --send --delay 1h");
    abide.prints("schedules set yearly Cart/3/ship 0 --cron @yearly");
    let fallback = shop.release("shipping/3").await;
    let standby = shop.release("old/4").await;
    abide.prints("deployments rollback");
    shop.release("old/5").await;
    shop.release("old/6").await;
    let current = shop.release("old/7").await;

    shop.expect_needs(&pinned, "1 unfinished invocation");
    shop.expect_needs(&unneeded, "nothing");
    shop.expect_needs(&fallback, "1 waiting invocation, schedule yearly");
    shop.expect_needs(&current, "new invocations");
    assert_eq!(abide.json("deployments")[0]["needed_by"]["started"], 1);

    assert_eq!(shop.ids("deployments prune --dry-run --yes"), [unneeded.as_str()]);
    abide.rejects("deployments prune", 1, "1 deployment to remove; keeping 3 in use, 1 on standby, and 2 more");
    assert_eq!(shop.ids("deployments").len(), 7);
    assert_eq!(shop.ids("deployments prune --yes"), [unneeded]);
    assert_eq!(abide.prints("deployments prune"), "");
    assert_eq!(shop.ids("deployments prune --keep 0 --yes").len(), 2);

    abide.prints(&["invocations", "complete", &suspended, "true"]);
    abide.prints(&["invocations", "wake", &delayed]);
    assert_eq!(cluster.attach(0, &suspended).await.expect_success(), "old");
    assert_eq!(cluster.attach(0, &delayed).await.expect_success(), "shipping");
    assert_eq!(shop.ids("deployments prune --keep 0 --yes"), [pinned]);

    abide.prints("schedules delete yearly --yes");
    let last = abide.run("deployments prune --keep 0 --yes");
    assert!(last.stderr.contains("calls and restarts of them will fail: Cart/ship"), "{last:?}");
    assert_eq!(shop.ids("deployments"), [standby, current]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prune_marks_the_addresses_that_are_still_in_use() {
    let shop = Shop::open().await;
    let moved = shop.release("old/1").await;
    shop.release("old/2").await;
    shop.release("old/3").await;
    let address = json!({"uri": format!("{}/old/3", shop.services.uri())});
    shop.cluster.ask(0, Method::PATCH, &format!("/deployments/{moved}"), &address).await.expect_success();

    let plan = shop.abide.prints("deployments prune --keep 1 --dry-run");
    assert!(plan.contains(&format!("({moved}) would be removed; another deployment still uses")), "{plan}");
    let removed = shop.abide.json("deployments prune --keep 1 --yes");
    assert_eq!(removed.len(), 2);
    for deployment in removed {
        assert_eq!(deployment["address_in_use"], deployment["id"] == moved, "{deployment}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_of_a_pruned_deployment_restarts_as_advised() {
    let shop = Shop::open().await;
    let Shop { cluster, abide, .. } = &shop;
    shop.release("shipping/1").await;
    let failed = cluster.send(0, "Cart/1/pay", &json!("declines")).await;
    until("it is an incident", async || abide.json("incidents").len() == 1).await;
    shop.release("old/2").await;

    let pruned = abide.run("deployments prune --keep 1 --yes");
    assert!(pruned.stdout.ends_with("removed; retained failures: 1\n"), "{pruned:?}");
    assert_eq!(abide.json("incidents").len(), 1);
    let (_, advice) = pruned.stderr.rsplit_once("`abide ").unwrap();
    let (advice, _) = advice.split_once('`').unwrap();
    let restarted = abide.prints(&format!("{} --yes", advice.replace("ID", &failed)));
    assert_eq!(cluster.attach(0, &restarted).await.expect_success(), "old");
}
