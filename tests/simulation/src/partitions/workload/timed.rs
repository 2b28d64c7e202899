//! Calls of one partition whose durations are measured. Start at [`Caller::call`].

use std::iter::repeat_with;
use std::time::Duration;

use abide_clock::{now, sleep};
use abide_partition_client::api::Outcome;
use abide_types::{PartitionId, PartitionKey, partition_of};
use futures::future::join_all;

use super::clients::Clients;
use crate::control::hosts::HostId;

/// The number of tokens among which one must select the partition.
const TOKENS_MAX: usize = 10_000;

/// Calls one partition through one node.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) clients: Clients,
    pub(crate) host: HostId,
    pub(crate) partition: PartitionId,
    pub(crate) partitions: u16,
}

impl Caller {
    /// Begins `rate` calls of three steps a second. Returns the durations of those that began after `warm_up`.
    pub(crate) async fn at_rate(self, rate: u64, warm_up: Duration, measured: Duration) -> Vec<Duration> {
        let from = now() + warm_up;
        let mut calls = Vec::new();
        while now() < from + measured {
            let call = tokio::spawn(self.clone().call("Steps/run", None));
            if from <= now() {
                calls.push(call);
            }
            // Equal pauses could fall into step with the commits.
            let pause = self.clients.tools().api.random.number(0..2_000_000 / rate);
            sleep(Duration::from_micros(pause)).await;
        }
        join_all(calls).await.into_iter().map(|took| took.expect("a panic ends the run")).collect()
    }

    /// Calls one virtual object, each time when the former call has returned. Returns the time of all calls.
    pub(crate) async fn hurry(self, calls: u32) -> Duration {
        let key = (0..u32::MAX).find(|key| self.owns(PartitionKey::of_key(&key.to_string())));
        let begun = now();
        for _ in 0..calls {
            self.clone().call("Hot/swap", key).await;
        }
        now() - begun
    }

    /// Calls `service/handler` once, and returns how long that took. A failure ends the run.
    pub(crate) async fn call(self, path: &'static str, key: Option<u32>) -> Duration {
        let tools = self.clients.tools();
        let invocation = repeat_with(|| tools.api.invocation(path, key, tools.ledger.next_token()))
            .take(TOKENS_MAX)
            .find(|invocation| self.owns(invocation.id.partition_key()))
            .expect("the calls of a service reach each partition");
        let ingress = &tools.api.ingress;
        let begun = now();
        let call = ingress
            .run(self.host, |client| async move { client.call(invocation).await.map(|finished| finished.outcome) });
        match call.await {
            Some(Ok(Outcome::Value(_))) => {}
            failure => tools.ledger.fail(format!("a call of {path} has failed after {:?}: {failure:?}", now() - begun)),
        }
        now() - begun
    }

    fn owns(&self, key: PartitionKey) -> bool {
        partition_of(key, self.partitions) == self.partition
    }
}
