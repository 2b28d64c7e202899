//! A cluster waits for the nodes that it needs, and serves again when they return.

use std::time::Duration;

use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::{Cluster, Options, drill};
use futures::future::join_all;

use super::site::{CONFIG, STORAGE_ROLES, Site, passed_delays};

/// Waits until status says that the partition waits for `nodes`, and returns its advice.
async fn advice_while_waiting_for(site: &Site, nodes: &[usize]) -> String {
    eventually("status names the nodes", async || {
        let problem = observe::problem(&site.cluster, 0, "partitions-without-quorum").await;
        let message = problem["message"].as_str().unwrap();
        require(nodes.iter().all(|node| message.contains(site.cluster.name(*node))), &problem)?;
        Ok(problem["advice"].as_str().unwrap().to_owned())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_the_others_cannot_do_without_keep_their_places() {
    for (workers, replication, failures) in [(6, "2", 3), (5, "2", 2), (3, "1", 1)] {
        let mut site = Site::start(workers, replication).await;
        let voters = site.voters().await;
        let failed = &voters[..failures];
        site.fail_for_long(failed).await;
        advice_while_waiting_for(&site, failed).await;
        assert_eq!(site.voters().await, voters);
        site.start_nodes(failed);
        site.call().await;
        observe::healthy(&site.cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_with_wrong_roles_keep_their_places_and_status_names_the_roles() {
    let mut site = Site::start(6, "2").await;
    let voters = site.voters().await;
    let restart = |site: &mut Site, roles| {
        for node in &voters {
            site.cluster.kill(*node);
            site.set_roles(*node, roles);
        }
        site.start_nodes(&voters);
    };
    restart(&mut site, r#"["http-ingress"]"#);
    eventually("status advises only the roles", async || {
        let advice = advice_while_waiting_for(&site, &voters).await;
        require(advice.contains("worker and log-server") && !advice.contains("dead"), advice)
    })
    .await;
    assert_eq!(site.voters().await, voters);
    restart(&mut site, STORAGE_ROLES);
    site.call().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_operator_lowers_the_write_quorum() {
    let mut site = Site::start(3, "2").await;
    site.fail_for_long(&[1]).await;
    site.trim().await;
    assert_eq!(site.voters().await, [2, 3]);
    site.fail_for_long(&[2]).await;
    let advice = advice_while_waiting_for(&site, &[1, 2]).await;
    assert_eq!(site.voters().await, [2, 3]);
    assert!(advice.contains("the loss of one disk"), "{advice}");
    let command = advice.split('`').nth(1).unwrap().strip_prefix("abidectl ").unwrap();
    site.cluster.operator(format!("{command} --yes").as_str()).await;
    site.call().await;
    assert_eq!(site.voters().await, [3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_a_lost_disk_keeps_the_write_quorum() {
    let mut site = Site::start(2, "{node: 2, quorum: 2}").await;
    site.fail_for_long(&[2]).await;
    site.cluster.wipe(2);
    observe::succeeds(&site.cluster, 0, "nodes remove node3 --force --replace --yes").await;
    let advice = advice_while_waiting_for(&site, &[]).await;
    assert!(advice.starts_with("start a further node"), "{advice}");
    assert_eq!(site.voters().await, [1, 2]);
    site.start_nodes(&[2]);
    site.call().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_places_the_successors_that_the_controller_withholds() {
    let mut site = Site::start(5, "2").await;
    let leader = site.cluster.leader_of(0).await.node;
    let mut lost = site.voters().await;
    lost.retain(|node| *node != leader);
    site.fail_for_long(&lost).await;
    let recovered = site.cluster.operator_types(0, "recover", "lose 0").await;
    assert!(recovered.is_success(), "{recovered:?}");
    site.call().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_answer_leaves_the_log_to_the_nodes_that_return() {
    let mut site = Site::start(5, "2").await;
    let voters = site.voters().await;
    observe::succeeds(&site.cluster, 0, "logs seal 0 --yes").await;
    site.trim().await;
    site.fail_for_long(&voters).await;
    let declined = site.cluster.operator_types(0, "recover --yes", "yes").await;
    assert!(declined.stderr.contains("begins EMPTY") && !declined.is_success(), "{declined:?}");
    site.start_nodes(&voters);
    site.call().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_that_return_first_wait_for_the_metadata_server() {
    let mut site = Site::start(2, "1").await;
    site.cluster.kill(0);
    site.cluster.kill(2);
    let logged = site.cluster.output(2).len();
    // Its list of addresses includes the other worker, which answers, but has no metadata.
    site.start_nodes(&[2]);
    observe::until("the worker waits", async || {
        site.cluster.output(2)[logged..].contains("not a member of a cluster yet")
    })
    .await;
    site.start_nodes(&[0]);
    site.call().await;
    site.cluster.assert_running();
}

/// Increments counters in all partitions, and checks that each has the calls of all earlier rounds.
async fn check_round(cluster: &Cluster, round: u64) {
    let calls = (0..30).map(|key| async move { drill::add(cluster, key % 6, &format!("key{key}"), round).await });
    assert_eq!(join_all(calls).await, [round; 30]);
}

#[tokio::test(flavor = "multi_thread")]
async fn six_nodes_serve_again_after_a_long_outage_of_any_three() {
    let mut cluster = Cluster::start(6, Options::small().with_partitions(6).with_config(CONFIG)).await;
    drill::register(&cluster).await;
    check_round(&cluster, 1).await;
    let sets = (0_u32..1 << 6).filter(|set| set.count_ones() == 3);
    for (round, set) in (2..).zip(sets) {
        observe::healthy(&cluster).await;
        let (failed, running): (Vec<usize>, Vec<usize>) = (0..6).partition(|node| set >> node & 1 == 1);
        let count_voters = |servers: &[serde_json::Value], nodes: &[usize]| {
            let voters = servers.iter().filter(|server| server["votes"] == true);
            voters.filter(|server| nodes.iter().any(|node| server["name"] == cluster.name(*node))).count()
        };
        let servers =
            observe::rows(&cluster, "metadata-server list", |rows| count_voters(rows, &[0, 1, 2, 3, 4, 5]) == 5).await;
        let keeps_majority = count_voters(&servers, &running) == 3;
        let before = passed_delays(&cluster, running[0]);
        for node in &failed {
            cluster.kill(*node);
        }
        if keeps_majority {
            observe::until("the delay has passed", async || passed_delays(&cluster, running[0]) >= before + 3).await;
            observe::problem(&cluster, running[0], "node-dead").await;
        } else {
            observe::problem(&cluster, running[0], "metadata-quorum-lost").await;
            // No event marks the end of the delay, because this time does not count.
            tokio::time::sleep(Duration::from_secs(4)).await;
            assert_eq!(passed_delays(&cluster, running[0]), before);
        }
        for node in &failed {
            cluster.start_node(*node);
        }
        check_round(&cluster, round).await;
    }
}
