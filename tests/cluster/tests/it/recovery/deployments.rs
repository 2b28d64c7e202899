//! The recovered metadata lacks a deployment, to which an invocation in the best copy is pinned.
#![allow(missing_docs, reason = "the SDK's macros generate methods without documentation")]

use abide_test_cluster::{observe, serve};
use restate_sdk::prelude::*;
use serde_json::json;

use super::disks::Disks;
use crate::abide::Abide;

struct Order;

#[workflow]
impl Order {
    #[handler]
    async fn run(&self, ctx: WorkflowContext<'_>, _item: String) -> HandlerResult<String> {
        Ok(ctx.promise::<String>("approval").await?)
    }

    #[handler]
    async fn approve(&self, ctx: SharedWorkflowContext<'_>, answer: String) -> HandlerResult<()> {
        ctx.resolve_promise("approval", answer);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invocation_of_a_lost_deployment_is_named_with_the_command_that_moves_it() {
    let repository = tempfile::tempdir().unwrap();
    let config = format!("worker.snapshots.destination = \"file://{}\"", repository.path().display());
    let mut disks = Disks::start(3, &config).await;
    disks.flush().await;
    disks.cluster.kill(2);
    disks.entry = 0;
    disks.call(1).await;
    let url = serve(Endpoint::builder().bind(Order).build(), &disks.cluster.test_host()).await;
    disks.cluster.register(&url).await;
    let order = disks.cluster.send(0, "Order/first/run", &json!("book")).await;
    let pinned = "select count(*) as found from sys_invocation \
                  where target_service_name = 'Order' and pinned_deployment_id is not null and journal_size > 1";
    observe::wait_for(&disks.cluster, 0, pinned, 1).await;
    observe::succeeds(&disks.cluster, 0, "snapshots create").await;
    disks.wipe(&[0, 1]);
    disks.start_nodes(&[0, 1, 2]);
    for node in 0..3 {
        observe::listening(&disks.cluster.node_address(node)).await;
    }

    disks.entry = 2;
    let recovered = disks.recover(&["--accept-unproven"]).await;
    assert!(recovered.stdout.contains(&format!("{order}  Order/first/run")), "{recovered:?}");
    disks.expect_health().await;
    disks.cluster.register(&url).await;
    let advised = recovered.stdout.lines().find_map(|line| line.trim().strip_prefix("abide ")).unwrap();
    let advised = format!("{} --yes", advised.replace("URL", &url));
    Abide::at(&disks.cluster, 0).prints(&advised.split(' ').collect::<Vec<_>>());

    disks.cluster.call(0, "Order/first/approve", &json!("yes")).await.expect_success();
    assert_eq!(disks.cluster.attach(0, &order).await.expect_success(), "yes");
    let repeated = disks.cluster.tool(0, "recover").await;
    assert!(repeated.is_success() && !repeated.stdout.contains(&order), "{repeated:?}");
}
