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

        let accept_fewer_copies = async |cluster: &mut Cluster| {
            observe::succeeds(cluster, entry, "config set --replication 2 --yes").await;
        };
        let recovered = disks.cluster.recover_with_too_few_nodes(entry, accept_fewer_copies).await;
        assert!(recovered.is_success(), "{recovered:?}");
        assert_eq!(recovered.stderr.contains("waiting for nodes"), lost.len() == 3, "{recovered:?}");
        disks.call(1).await;
    }
}
