//! A caller in an intact partition waits for a callee that a recovery has lost.
#![allow(missing_docs, reason = "the SDK's macros generate methods without documentation")]

use std::time::Duration;

use abide_test_cluster::{Cluster, Options, observe};
use abide_types::{PartitionKey, partition_of};
use restate_sdk::prelude::*;
use serde_json::json;

use super::disks::{Disks, place};
use crate::abide::Abide;

struct Chain;

#[object]
impl Chain {
    #[handler]
    async fn call(&self, ctx: ObjectContext<'_>, key: String) -> HandlerResult<()> {
        Ok(ctx.object_client::<ChainClient>(key).sleep().call().await?)
    }

    #[handler]
    async fn sleep(&self, ctx: ObjectContext<'_>) -> HandlerResult<()> {
        Ok(ctx.sleep(Duration::from_secs(3600)).await?)
    }
}

fn keys_of(partition: u16) -> impl Iterator<Item = String> {
    (0..).map(|key: u32| key.to_string()).filter(move |key| partition_of(PartitionKey::of_key(key), 2).0 == partition)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_caller_of_a_lost_callee_is_named_with_the_command_that_ends_it() {
    let mut cluster = Cluster::start(5, Options::small().with_partitions(2)).await;
    cluster.register_endpoint(Endpoint::builder().bind(Chain).build()).await;
    place(&cluster, 0, "node1,node2,node3").await;
    place(&cluster, 1, "node3,node4,node5").await;
    super::wait_for_voters(&cluster, 5).await;
    let mut callers = Vec::new();
    for (caller, callee) in keys_of(0).zip(keys_of(1)).take(2) {
        callers.push(cluster.send(0, &format!("Chain/{caller}/call"), &json!(callee)).await);
        let asleep =
            "select count(*) as found from sys_invocation where target_handler_name = 'sleep' and journal_size > 1";
        observe::wait_for(&cluster, 0, asleep, callers.len()).await;
        if callers.len() == 1 {
            cluster.terminate(2).await;
        }
    }
    // A new leader of the caller would repeat a message whose acknowledgement is not in the log yet.
    cluster.send(0, &format!("Chain/{}/call", keys_of(0).next().unwrap()), &json!("queued")).await;

    let mut disks = Disks { cluster, calls: 0, entry: 0 };
    disks.wipe(&[3, 4]);
    disks.start_nodes(&[2]);
    observe::listening(&disks.cluster.node_address(2)).await;
    let recovered = disks.recover(&[]).await;
    assert!(!recovered.stdout.contains(&callers[0]), "{recovered:?}");
    assert!(recovered.stdout.contains(&format!("abide invocations cancel {}", callers[1])), "{recovered:?}");

    let abide = Abide::at(&disks.cluster, 0);
    assert!(abide.prints(&["invocations", "why", &callers[1]]).contains("a recovery has lost the result"));
    abide.prints(&["invocations", "cancel", &callers[1], "--yes"]);
    observe::eventually("no caller is left", async || {
        let repeated = disks.cluster.tool(0, "recover").await;
        observe::require(repeated.is_success() && !repeated.stdout.contains("cancel"), repeated)
    })
    .await;
}
