//! A cluster of release 0.7.0 cannot roll to this checkout, and is upgraded with all nodes stopped.

use abide_test_cluster::{Cluster, Options, drill, large_values, observe};
use abide_test_compatibility::{Programs, Release, compare_replicas};
use abide_types::Feature;

const NODES: usize = 3;

async fn released_cluster() -> Cluster {
    let mut cluster = Cluster::prepare(NODES, Options::small().with_config("worker.storage.flush-interval = \"1s\""));
    for node in 0..NODES {
        cluster.set_program(node, Release::server(Release::V0_7));
    }
    cluster.start_nodes().await;
    drill::register(&cluster).await;
    large_values::write(&cluster).await;
    cluster
}

fn upgrade(cluster: &mut Cluster, node: usize) {
    cluster.kill(node);
    cluster.set_program(node, Programs::current().path("abide-server"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_exits_beside_an_older_release_and_can_return_to_it() {
    let mut cluster = released_cluster().await;
    let formats = cluster.operator("config get").await;
    upgrade(&mut cluster, 2);
    cluster.start_node(2);
    observe::exit(&mut cluster, 2).await;
    assert!(cluster.output(2).contains("stop all nodes"));

    cluster.set_program(2, Release::server(Release::V0_7));
    cluster.start_node(2);
    cluster.wait_until_node_serves(2).await;
    assert_eq!(cluster.operator("config get").await[0]["state_machine"], formats[0]["state_machine"]);
    // Each partition now depends on the node that has returned.
    cluster.kill(1);
    observe::all_partitions_serve(&cluster, &[0, 2]).await;
    large_values::check(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_stopped_member_nor_a_hold_delays_the_floor() {
    let mut cluster = released_cluster().await;
    cluster.operator("upgrade hold").await;
    (0..NODES).for_each(|node| upgrade(&mut cluster, node));
    cluster.start_node(0);
    cluster.start_node(1);
    observe::all_partitions_serve(&cluster, &[0, 1]).await;
    assert_eq!(cluster.operator("config get").await[0]["state_machine"], Feature::FLOOR);

    cluster.start_node(2);
    cluster.wait_until_node_serves(2).await;
    large_values::check(&cluster).await;
    compare_replicas(&cluster, Options::FEW_PARTITIONS).await;
}
