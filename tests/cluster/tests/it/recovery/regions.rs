//! Two regions with a write quorum in both, as the manual describes them. Either one is lost.

use abide_test_cluster::{Cluster, Options, drill, observe};

use super::disks::{CONFIG, Disks};

const REPLICATION: &str = "{region: 2, node: 4, quorum: 3}";

#[tokio::test(flavor = "multi_thread")]
async fn either_region_has_all_calls() {
    for (lost, entry) in [(&[0, 1, 2][..], 4), (&[3, 4][..], 0)] {
        let mut cluster = Cluster::prepare(5, Options::small().with_partitions(1).with_config(CONFIG));
        for (node, location) in ["east.a", "east.b", "east.c", "west.a", "west.b"].into_iter().enumerate() {
            cluster.set_environment(node, vec![("ABIDE_LOCATION".to_owned(), location.to_owned())]);
        }
        cluster.start_nodes().await;
        drill::register(&cluster).await;
        cluster.operator(&["config", "set", "--replication", REPLICATION, "--yes", "--wait"]).await;
        super::wait_for_voters(&cluster, 5).await;
        let mut disks = Disks { cluster, calls: 0, entry };
        disks.call(20).await;
        disks.wipe(lost);

        // The test has one terminal, so the metadata is a step of its own.
        if lost.len() == 3 {
            let plan = disks.cluster.tool(entry, "recover --dry-run --json").await.json().remove(0);
            let name = plan["metadata"]["name"].as_str().unwrap();
            disks.cluster.operator_types_under_supervision(entry, "recover metadata", name).await;
            observe::eventually("both nodes have joined", async || {
                disks.cluster.restart_exited_nodes();
                let nodes = disks.cluster.try_operator("nodes list").await?;
                observe::require(nodes.iter().filter(|node| node["liveness"] == "alive").count() == 2, nodes)?;
                let lowered = disks.cluster.tool(entry, "config set --replication 2 --yes").await;
                observe::require(lowered.is_success(), lowered)
            })
            .await;
        }
        let recovered = disks.cluster.recover(entry, &[], async |_| ()).await;
        assert!(recovered.is_success(), "{recovered:?}");
        disks.call(1).await;
    }
}
