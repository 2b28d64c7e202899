//! Follows the advice of `why`, and checks at the service that the handler continues.

use std::time::{Duration, Instant};

use abide_test_cluster::observe::{eventually, require};
use serde_json::Value;

use super::operator::{Operator, RULE, text};

const TIMEOUT: Duration = Duration::from_secs(180);

impl Operator {
    /// Follows all advice until no work is left. Then each compensation has run once, and all journals are compatible.
    pub(super) async fn finish(&mut self) {
        let deadline = Instant::now() + TIMEOUT;
        // A message between partitions can be on its way while no invocation is unfinished.
        while !self.unfinished().await.is_empty() || !self.has_compensated().await {
            let ids = self.unfinished().await;
            for id in &ids {
                assert!(Instant::now() < deadline, "{}", self.why(id).await);
                self.follow_advice(id).await;
            }
            assert!(Instant::now() < deadline, "a compensation was interrupted, or {ids:?} are stuck");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let ids = Vec::from_iter(std::mem::take(&mut self.seen));
        self.check(&ids, &self.current().await).await;
    }

    async fn has_compensated(&mut self) -> bool {
        for id in self.seen.clone() {
            if self.ledger.history(&id, |history| history.compensates) {
                assert_eq!(self.row(&id).await["completion_result"], "success", "{id}");
                let url = format!("{}/DiffCounter/{id}/get", self.cluster.ingress(0));
                let count = self.cluster.api().post_empty(&url).await.expect_success();
                if count == 0 {
                    return false;
                }
                assert_eq!(count, 1, "{id}");
                self.count("compensation".to_owned());
            }
        }
        true
    }

    /// Advice may fail only if its invocation has changed meanwhile.
    pub(super) async fn follow_advice(&mut self, of: &str) {
        let why = self.why(of).await;
        let Some(last) = why["links"].as_array().and_then(|links| links.last()) else {
            return;
        };
        let id = text(&last["id"]);
        let advice = text(&why["advice"]);
        let before = self.row(id).await;
        let passed = self.ledger.history(id, |history| history.passed.len());
        if self.why(of).await != why || self.row(id).await != before {
            return;
        }
        println!("advised for {of}: {why}");
        let is_at_rest = before["status"] == "suspended" || before["status"] == "pending";
        let is_done = match (advice, text(&last["waits_for"])) {
            ("wake", _) => self.wake(id).await,
            ("complete-awakeable", _) => {
                self.abide(&["invocations", "complete", text(&last["awakeables"][0]), "1"]).await
            }
            ("resume", _) => self.resume(id, "keep").await,
            ("release" | "resume-on-latest", _) => {
                self.ledger.history(id, |history| history.is_repaired = true);
                self.resume(id, "latest").await
            }
            ("change-rule", _) => self.abide(&["limits", "resume", RULE]).await,
            // No program will complete these, and a handler that awaits them does not compensate.
            ("cancel", _) | ("", "signal" | "promise") if is_at_rest => self.cancel(id).await,
            // The handler fails before its first step, so it cannot notice its cancellation.
            ("kill", "paused" | "retry") => self.abide(&["invocations", "kill", id]).await,
            // A kill would end the compensations of its callees. The other member of the deadlock can be cancelled.
            ("cancel" | "kill" | "", _) => return,
            // The invocation has failed for good since it was listed as unfinished.
            ("restart", "completed") => return,
            _ => panic!("unexpected advice: {why}"),
        };
        if !is_done {
            return assert_ne!(self.row(id).await, before, "{why}");
        }
        self.count(format!("advised {advice}"));
        if matches!((advice, text(&last["waits_for"])), ("wake", "sleep") | ("complete-awakeable", _)) {
            self.assert_continues(id, passed, &before).await;
        }
    }

    /// The handler receives the result, unless a rule holds it or another notification has ended its wait.
    async fn assert_continues(&self, id: &str, passed: usize, before: &Value) {
        eventually(&format!("{id} continues"), async || {
            let row = self.row(id).await;
            let why = self.why(id).await;
            let added = row["journal_size"].as_u64().unwrap() - before["journal_size"].as_u64().unwrap();
            let has_passed = passed < self.ledger.history(id, |history| history.passed.len());
            require(has_passed || added > 1 || why["advice"] == "change-rule", (row, why))
        })
        .await;
    }
}
