//! Ramps from the old cart to the new one, with each kind of evidence.

use futures::{StreamExt as _, stream};

use super::*;

impl Shop {
    /// Gives the new cart half of the keys.
    fn ramp(&self, options: &[&str]) {
        let url = self.url("new");
        self.abide.prints(&["services", "register", &url, "--standby"]);
        self.abide.prints(&[&["deployments", "ramp", &url, "--steps", "50,100"], options].concat());
    }

    async fn send_many(&self, count: usize, handler: &str, fault: &str) -> Vec<String> {
        let send = |key| async move {
            self.cluster.send(self.node, &format!("Cart/{fault}{key}/{handler}"), &json!(fault)).await
        };
        stream::iter(0..count).map(send).buffered(16).collect().await
    }

    /// Pays until the candidate has failed `count` times.
    async fn fail(&self, mut count: usize) {
        for key in 0..1000 {
            let answer = self.cluster.call(self.node, &format!("Cart/{key}/pay"), &json!("fails")).await;
            count -= usize::from(answer.status == 409);
            if count == 0 {
                return;
            }
        }
        panic!("the candidate gets no calls");
    }

    fn candidate(&self) -> Value {
        deployment(&self.abide, &self.url("new"))
    }

    async fn until_held(&self, words: &str) {
        self.until(words, || {
            let candidate = self.candidate();
            assert_eq!(candidate["state"], "candidate", "{candidate}");
            candidate["ramp"]["held"].as_str().is_some_and(|reason| reason.contains(words))
        })
        .await;
    }

    /// Waits for the end of the ramp, and checks what the list says about it.
    async fn expect_verdict(&self, words: &str) {
        self.until("the ramp ends", || self.candidate()["ramp"].is_null()).await;
        let list = self.abide.prints("deployments");
        assert!(list.contains(words), "{list}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rare_handler_and_a_new_service_are_judged_alone() {
    let shop = Shop::with(1, "old").await;
    shop.ramp(&["--every", "1h"]);
    shop.send_many(300, "look", "").await;
    shop.send_many(70, "pay", "fails").await;
    shop.expect_verdict("was rolled back: Cart/pay ").await;

    shop.ramp(&["--every", "1h"]);
    shop.send_many(100, "look", "audits").await;
    shop.expect_verdict("was rolled back: Audit/record fails in most").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancellations_are_neutral_and_a_promotion_states_its_evidence() {
    let shop = Shop::with(1, "old").await;
    let abide = &shop.abide;
    shop.ramp(&["--every", "1s", "--min-invocations", "5"]);
    let ids = shop.send_many(40, "pay", "waits").await;
    shop.until("all wait", || abide.json("invocations --status suspended --limit 100").len() == ids.len()).await;
    for (id, operation) in ids.iter().zip(["cancel", "kill"].iter().cycle()) {
        shop.cluster.operate(0, id, operation).await;
    }
    shop.until_held("0 of the required 5").await;
    assert_eq!(shop.candidate()["ramp"]["candidate"]["failing"], 0);
    shop.send_many(50, "pay", "").await;
    shop.expect_verdict("was promoted by its ramp: candidate: ").await;

    abide.prints("deployments rollback Cart");
    shop.ramp(&["--every", "1h"]);
    let registered = abide.run(&["services", "register", &shop.url("old"), "--force"]);
    assert!(registered.stderr.contains("ends the ramp"), "{}", registered.stderr);
    shop.ramp(&["--every", "1s"]);
    shop.until_held("0 of the required 1 ").await;
    abide.prints(&["deployments", "rollback", &shop.url("new")]);
    shop.ramp(&["--every", "1s", "--min-invocations", "0", "--wait"]);
    shop.expect_verdict("was promoted by its ramp: the candidate has had no invocations").await;
}

/// These wait for the timeouts of a ramp, or restart nodes.
mod drills {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_deadlock_holds_the_ramp_and_ends_it_despite_a_failover() {
        let mut shop = Shop::with(3, "old").await;
        shop.ramp(&["--every", "1s", "--min-invocations", "1"]);
        shop.send_many(100, "pay", "deadlocks").await;
        shop.until_held("Cart/pay has not succeeded").await;
        let leader = shop.cluster.metadata_leader().await;
        shop.cluster.kill(leader);
        shop.send_many(30, "look", "").await;
        shop.expect_verdict("was rolled back: Cart/pay ").await;
        shop.expect_verdict("hangs more often").await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_pause_holds_the_ramp_and_its_backlog_does_not_end_it() {
        let shop = Shop::with(1, "old").await;
        let abide = &shop.abide;
        shop.abide.prints("limits pause key:Cart/*");
        shop.ramp(&["--every", "3s", "--min-invocations", "1"]);
        shop.send_many(40, "pay", "").await;
        shop.until_held("Cart/pay is kept from running").await;

        let rule = format!("deployment:{}", shop.candidate()["id"].as_str().unwrap());
        abide.prints(&["limits", "pause", &rule]);
        abide.prints("limits resume key:Cart/*");
        shop.until_held("a rule pauses the candidate").await;
        // Longer than a stage, and than the time after which an invocation is overdue.
        tokio::time::sleep(Duration::from_secs(11)).await;
        shop.until_held("a rule pauses the candidate").await;
        abide.prints(&["limits", "resume", &rule]);
        shop.expect_verdict("was promoted by its ramp").await;

        abide.prints("deployments rollback Cart");
        abide.prints(&["limits", "pause", &rule]);
        let promoted = abide.run(&["deployments", "promote", &shop.url("new")]);
        assert!(promoted.stderr.contains("a rule pauses"), "{promoted:?}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_ramp_stands_still_in_a_cluster_that_was_restored_with_a_pause() {
        let mut shop = Shop::with(1, "old").await;
        let place = tempfile::tempdir().unwrap();
        let url = format!("file://{}", place.path().display());
        // The rule keeps the ramp in its first stage until the backup has it.
        shop.abide.prints("limits pause service:Cart");
        shop.ramp(&["--every", "1s", "--min-invocations", "0"]);
        shop.cluster.operator(&["backup", "create", "--to", &url]).await;

        let options = Options { unprovisioned: true, ..Options::small() };
        shop.cluster = Cluster::start(1, options).await;
        let restore = ["backup", "restore", "--from", &url, "--paused", "--yes"];
        eventually("the node restores", async || shop.cluster.try_operator(&restore).await).await;
        shop.cluster.wait_until_serving().await;
        shop.abide = Abide::at(&shop.cluster, 0);
        shop.abide.prints("limits resume service:Cart");
        // Several times the duration of the stage.
        tokio::time::sleep(Duration::from_secs(4)).await;
        shop.until_held("the cluster is paused").await;
        shop.cluster.operator("backup resume").await;
        shop.expect_verdict("was promoted by its ramp").await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn failures_before_a_crash_still_hold_the_ramp() {
        let mut shop = Shop::with(1, "old").await;
        shop.ramp(&["--every", "1s", "--min-invocations", "1"]);
        shop.fail(4).await;
        shop.cluster.kill_and_restart(0).await;
        shop.send_many(30, "look", "").await;
        // Several times the duration of the stage.
        tokio::time::sleep(Duration::from_secs(4)).await;
        shop.until_held("candidate: 0 of 4 succeeded, 4 failed").await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn counts_that_cannot_be_recovered_need_new_successes() {
        let mut shop = Shop::with(1, "old").await;
        let retention = json!({"journal_retention": "0s"});
        shop.cluster.configure(Method::PATCH, "/services/Cart", &retention).await;
        shop.ramp(&["--every", "5s", "--min-invocations", "0"]);
        shop.cluster.kill_and_restart(0).await;
        tokio::time::sleep(Duration::from_secs(7)).await;
        shop.until_held("may have lost counts").await;
        shop.send_many(30, "look", "").await;
        shop.expect_verdict("was promoted").await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_handler_that_waits_on_both_versions_passes() {
        let shop = Shop::with(1, "old").await;
        shop.ramp(&["--every", "1s", "--min-invocations", "1"]);
        shop.send_many(60, "pay", "waits").await;
        shop.until_held("Cart/pay has not succeeded").await;
        shop.send_many(30, "look", "").await;
        shop.expect_verdict("untested: 1 of the 2 called handlers").await;
        assert_eq!(shop.candidate()["state"], "current");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_candidate_that_has_stopped_is_not_promoted() {
        let mut shop = Shop::with(1, "old").await;
        let url = shop.url("new");
        let other = Services::start(Language::Orders).await;
        shop.ramp(&["--every", "5s"]);
        drop(std::mem::replace(&mut shop.services, other));
        let abide = &shop.abide;
        shop.until("the ramp ends", || deployment(abide, &url)["ramp"].is_null()).await;
        let list = abide.prints("deployments");
        assert!(list.contains("rolled back: the candidate cannot be reached"), "{list}");
        abide.rejects(&["deployments", "ramp", &url, "--steps", "100"], 1, "cannot be reached");
        let warning = abide.run(&["deployments", "promote", &url]).stderr;
        assert!(warning.contains("the traffic has changed, but"), "{warning}");
    }
}
