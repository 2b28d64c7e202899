//! The operations. Each one that reports success must have had its effect.

use std::collections::{BTreeMap, BTreeSet};

use abide_test_cluster::{Answer, Cluster, beside_the_test};
use abide_test_differential::interpreter;
use abide_test_differential::ledger::Ledger;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

/// The rule that holds invocations from time to time.
pub(super) const RULE: &str = "service:DiffService";

pub(super) struct Operator {
    pub(super) cluster: Cluster,
    pub(super) ledger: Ledger,
    pub(super) counts: BTreeMap<String, usize>,
    /// The invocations of this seed, and those of them that the operator has cancelled.
    pub(super) seen: BTreeSet<String>,
    pub(super) cancelled: BTreeSet<String>,
    random: StdRng,
    /// All have the same code.
    deployments: Vec<String>,
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

impl Operator {
    pub(super) async fn new(cluster: Cluster, ledger: Ledger) -> Self {
        let mut operator = Self {
            cluster,
            ledger,
            counts: BTreeMap::new(),
            seen: BTreeSet::new(),
            cancelled: BTreeSet::new(),
            random: StdRng::seed_from_u64(0),
            deployments: Vec::new(),
        };
        operator.release().await;
        operator.release().await;
        operator
    }

    pub(super) fn begin(&mut self, seed: u64) {
        self.random = StdRng::seed_from_u64(seed);
    }

    /// Applies a random operation to a random invocation, whether its state allows that or not.
    pub(super) async fn operate(&mut self) {
        let mut ids = self.unfinished().await;
        ids.shuffle(&mut self.random);
        let Some(id) = ids.first() else {
            return;
        };
        let why = self.why(id).await;
        let deployment = self.deployments.choose(&mut self.random).unwrap().clone();
        let (operation, is_done) = match self.random.random_range(0..40) {
            0..5 => ("pause", self.pause(id).await),
            5..10 => ("resume", self.resume(id, "keep").await),
            10 | 11 => ("cancel", !self.cancelled.contains(id) && self.cancel(id).await),
            12 => ("cancel", self.cancel_all(&ids[..ids.len().div_ceil(2)]).await),
            13..17 => ("wake", self.wake(id).await),
            17..22 => ("check", self.check(&ids, &deployment).await),
            22..28 => ("move", self.move_to(id, &deployment).await),
            28 | 29 => ("release", self.release().await),
            30 | 31 => ("rollback", self.roll_back().await),
            32..35 => ("remove", self.remove(&deployment).await),
            35 => ("hold", self.abide(&["limits", "pause", RULE]).await),
            _ => return self.follow_advice(id).await,
        };
        println!("{operation} {id} ({deployment}): {is_done}");
        if is_done {
            self.count(format!("{operation} {}", text(&why["links"][0]["waits_for"])));
        }
    }

    async fn pause(&self, id: &str) -> bool {
        let is_done = accepted(&self.cluster.operate(0, id, "pause").await);
        if is_done && self.row(id).await["status"] != "paused" {
            assert!(self.is_cancelled(id).await, "only a cancellation resumes {id}");
        }
        is_done
    }

    pub(super) async fn resume(&self, id: &str, deployment: &str) -> bool {
        let operation = format!("resume?deployment={deployment}");
        let is_done = accepted(&self.cluster.operate(0, id, &operation).await);
        assert!(!is_done || self.row(id).await["status"] != "paused", "{id}");
        is_done
    }

    pub(super) async fn cancel(&mut self, id: &str) -> bool {
        // A counter records compensations.
        let is_done = !self.is_counter(id).await && accepted(&self.cluster.operate(0, id, "cancel").await);
        if is_done {
            self.assert_cancelled(id).await;
        }
        is_done
    }

    async fn cancel_all(&mut self, ids: &[String]) -> bool {
        let mut selected = Vec::new();
        for id in ids {
            selected.extend((!self.is_counter(id).await).then_some(id));
        }
        let path = "internal/invocations_batch_operations/cancel";
        let answer = self.post(path, json!({ "invocation_ids": selected })).await.expect_success();
        let succeeded = answer["succeeded"].as_array().unwrap();
        for id in succeeded {
            self.assert_cancelled(text(id)).await;
        }
        !succeeded.is_empty()
    }

    async fn assert_cancelled(&mut self, id: &str) {
        if !self.is_cancelled(id).await {
            // One that has not started gets no signal. It is deleted, unless its key keeps the result.
            let row = self.row(id).await;
            let is_kept = row["pinned_deployment_id"].is_null() && row["completion_failure"] == "[409] canceled";
            assert!(row["id"].is_null() || is_kept, "{id}: {row}");
        }
        self.cancelled.insert(id.to_owned());
    }

    pub(super) async fn wake(&self, id: &str) -> bool {
        let before = self.row(id).await;
        let path = format!("api/v1/invocations/{id}/wake");
        let is_done = accepted(&self.post(&path, Value::Null).await);
        let after = self.row(id).await;
        let has_changed = ["status", "journal_size"].iter().any(|field| before[field] != after[field]);
        assert!(!is_done || has_changed, "{after}");
        is_done
    }

    pub(super) async fn check(&self, ids: &[String], deployment: &str) -> bool {
        let path = format!("api/v1/deployments/{deployment}/replays");
        for ids in ids.chunks(100) {
            let answer = self.post(&path, json!({ "invocation_ids": ids })).await.expect_success();
            for result in answer["results"].as_array().unwrap() {
                let is_same = result["verdict"] == "compatible" && result["other_result"] == false;
                if is_same || result["target"].is_null() {
                    continue;
                }
                // At an invocation's own deployment, no other code can show that an error is intended.
                assert!(result["verdict"] == "unknown" && text(&result["reason"]).contains("OnPurpose"), "{result}");
                let row = self.row(result["invocation_id"].as_str().unwrap()).await;
                assert!(row["pinned_deployment_id"] == deployment || row["id"].is_null(), "{result} {row}");
            }
        }
        true
    }

    async fn move_to(&mut self, id: &str, deployment: &str) -> bool {
        let path = format!("api/v1/deployments/{deployment}/moves");
        let body = json!({ "invocation_ids": [id], "force": self.random.random_bool(0.7) });
        let result = self.post(&path, body).await.expect_success()["results"][0].take();
        assert_ne!(result["verdict"], "incompatible", "{result}");
        let is_done = result["moved"] == true;
        assert!(!is_done || self.row(id).await["pinned_deployment_id"] == deployment, "{id}");
        is_done
    }

    async fn release(&mut self) -> bool {
        let uri = interpreter::serve(self.ledger.clone(), "127.0.0.1").await;
        let registered = self.cluster.register(&uri).await;
        assert_eq!(registered["id"], self.current().await);
        self.deployments.push(text(&registered["id"]).to_owned());
        true
    }

    async fn roll_back(&self) -> bool {
        let current = self.current().await;
        let is_done = self.abide(&["deployments", "rollback", &current]).await;
        assert_eq!(is_done, current != self.current().await);
        is_done
    }

    /// An invocation that it strands would never complete.
    pub(super) async fn remove(&mut self, deployment: &str) -> bool {
        let is_done = self.abide(&["deployments", "remove", deployment]).await;
        let found = self.get(&format!("deployments/{deployment}")).await;
        assert_eq!(is_done, found["id"].is_null(), "{found}");
        if is_done {
            let path = format!("api/v1/invocations?status=unfinished&deployment={deployment}");
            assert_eq!(self.get(&path).await["invocations"], json!([]));
            self.deployments.retain(|other| other != deployment);
        }
        is_done
    }

    pub(super) async fn current(&self) -> String {
        text(&self.get("services/DiffService").await["deployment_id"]).to_owned()
    }

    pub(super) async fn unfinished(&mut self) -> Vec<String> {
        let found = self.get("api/v1/invocations?status=unfinished&limit=1000").await;
        let rows = found["invocations"].as_array().unwrap_or_else(|| panic!("{found}"));
        let ids: Vec<_> = rows.iter().map(|row| text(&row["id"]).to_owned()).collect();
        self.seen.extend(ids.clone());
        ids
    }

    pub(super) async fn is_cancelled(&self, id: &str) -> bool {
        let export = self.get(&format!("api/v1/invocations/{id}/export")).await;
        // The signal 1 without a value, in Base64.
        let mut entries = export["journal"].as_array().into_iter().flatten();
        entries.any(|entry| entry["kind"] == "Signal" && entry["payload"] == "EAEiAA==")
    }

    async fn is_counter(&self, id: &str) -> bool {
        self.row(id).await["target_service_name"] == "DiffCounter"
    }

    pub(super) async fn row(&self, id: &str) -> Value {
        self.get(&format!("invocations/{id}")).await
    }

    pub(super) async fn why(&self, id: &str) -> Value {
        self.get(&format!("api/v1/invocations/{id}/why")).await
    }

    async fn get(&self, path: &str) -> Value {
        let url = format!("{}/{path}", self.cluster.admin(0));
        let answer = self.cluster.api().get(&url).await;
        accepted(&answer);
        answer.json()
    }

    async fn post(&self, path: &str, body: Value) -> Answer {
        let url = format!("{}/{path}", self.cluster.admin(0));
        self.cluster.api().post(&url, &body).await
    }

    /// Whether a command succeeds. It may be refused, but must be valid.
    pub(super) async fn abide(&self, arguments: &[&str]) -> bool {
        let mut command = tokio::process::Command::new(beside_the_test("abide"));
        command.args(arguments).arg("--yes").env("ABIDE_ADMIN_URL", self.cluster.admin(0));
        let output = command.output().await.unwrap();
        assert!(matches!(output.status.code(), Some(0 | 1)), "{output:?}");
        output.status.success()
    }

    pub(super) fn count(&mut self, what: String) {
        *self.counts.entry(what).or_default() += 1;
    }
}

fn accepted(answer: &Answer) -> bool {
    assert!(!answer.status.is_server_error(), "{}", answer.text());
    answer.status.is_success()
}
