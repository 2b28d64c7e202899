//! A runner gets no more attempts than it has slots, and no slot stays free while work waits.

use super::*;

/// Waits until the nodes together count this many jobs as ready.
async fn expect_backlog(cluster: &Cluster, expected: usize) {
    eventually(&format!("{expected} jobs are ready"), async || {
        let mut ready = 0;
        for node in 0..cluster.len() {
            let metrics = cluster.api().get(&format!("http://{}/metrics", cluster.node_address(node))).await.text();
            let series = metrics.lines().filter(|line| line.starts_with("abide_service_backlog{"));
            let series = series.filter(|line| line.contains(r#"service="Render""#) && line.contains(r#""ready""#));
            ready += series.map(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap()).sum::<usize>();
        }
        require(ready == expected, ready)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_runner_grows_to_ten_which_share_the_rest() {
    const SLOTS: usize = 2;
    let farm = Farm::start(3, ONE_ATTEMPT).await;
    let mut runners = vec![farm.runner("v1", SLOTS)];
    farm.register(1).await;
    let hold = farm.hold();
    let jobs = farm.send(1000, &json!({ "until": hold.0, "ms": 100 })).await;
    until_started(&runners[0], SLOTS).await;
    expect_backlog(&farm.cluster, jobs.len() - SLOTS).await;
    farm.expect_reason(&jobs[999], "waits for a free slot of render-v1, whose only runner is busy").await;

    runners.extend((1..10).map(|_| farm.runner("v1", SLOTS)));
    for runner in &runners {
        until_started(runner, SLOTS).await;
    }
    expect_backlog(&farm.cluster, jobs.len() - 10 * SLOTS).await;
    hold.release();
    for runner in &mut runners[..3] {
        until_started(runner, 5 * SLOTS).await;
        stop(runner).await;
    }
    farm.expect_results(&jobs, "v1").await;
    assert_each_ran_once(&jobs, &runners);
    let shares = Vec::from_iter(runners.iter().map(|runner| (steps(runner).len(), peak(runner))));
    assert!(shares.iter().all(|&(count, peak)| count >= 5 * SLOTS && peak == SLOTS), "{shares:?}");
    expect_backlog(&farm.cluster, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_jobs_run_at_once_on_three_runners_with_one_slot() {
    let farm = Farm::start(3, ONE_ATTEMPT).await;
    let runners = [(); 3].map(|()| farm.runner("v1", 1));
    farm.register(3).await;
    for round in 1..=10 {
        let hold = farm.hold();
        let jobs = farm.send(3, &hold.input()).await;
        for runner in &runners {
            until_started(runner, round).await;
        }
        hold.release();
        farm.expect_results(&jobs, "v1").await;
        assert_each_ran_once(&jobs, &runners);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scope_with_a_priority_gets_the_slots_first_whichever_nodes_lead() {
    let farm = Farm::start(3, ONE_ATTEMPT).await;
    farm.abide.prints("limits set vip --priority 600");
    let runner = farm.runner("v1", 1);
    farm.register(1).await;
    let hold = farm.hold();
    let mut jobs = farm.send(20, &hold.input()).await;
    until_started(&runner, 1).await;
    let names = Vec::from_iter((0..8).map(|number| format!("vip{number}")));
    for name in &names {
        let input = json!({ "name": name, "ms": 200 });
        let sent = farm.cluster.call(0, "restate/scope/vip/send/Render/job", &input).await.expect_success();
        jobs.push(Job { name: name.clone(), id: text(&sent["invocationId"]).to_owned() });
    }
    expect_backlog(&farm.cluster, jobs.len() - 1).await;
    hold.release();
    farm.expect_results(&jobs, "v1").await;
    assert_eq!(Vec::from_iter(steps(&runner).into_iter().skip(1).take(names.len()).map(|(name, _)| name)), names);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_typescript_client_with_one_stream_loses_no_attempt() {
    let mut farm = Farm::start(3, ONE_ATTEMPT).await;
    let runner = farm.client("v1", 1);
    farm.register(1).await;
    for node in 0..3 {
        farm.node = node;
        farm.expect_results(&farm.send(50, &json!({})).await, "v1").await;
    }
    assert_eq!((steps(&runner).len(), peak(&runner)), (150, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_gets_half_of_the_starts_beside_a_handler_that_waits_in_all_partitions() {
    let farm = Farm::start(3, ONE_ATTEMPT).await;
    let runner = farm.runner("v1", 1);
    farm.register(1).await;
    let hold = farm.hold();
    for node in (0..3).cycle().take(90) {
        farm.cluster.send(node, "Render/job", &json!({ "name": "other", "until": hold.0, "ms": 50 })).await;
    }
    for _ in 0..30 {
        farm.cluster
            .call(0, "restate/scope/acme/send/Render/job", &json!({ "name": "acme", "ms": 50 }))
            .await
            .expect_success();
    }
    expect_backlog(&farm.cluster, 119).await;
    hold.release();
    until_started(&runner, 40).await;
    let of_tenant = steps(&runner)[..40].iter().filter(|(name, _)| name == "acme").count();
    assert!((16..=24).contains(&of_tenant), "{:?}", steps(&runner));
}

/// Sends calls of a handler that does not replay and awaits `Render/job`, while no runner is connected.
async fn send_agents(farm: &Farm) -> Vec<Job> {
    let mut first = farm.runner("agent", 1);
    farm.tunnels("ready", 1).await;
    farm.abide.prints("services register connect://render-agent");
    stop(&mut first).await;
    let send = async |number| {
        let name = format!("agent{number}");
        Job { id: farm.cluster.send(number % farm.cluster.len(), "Render/agent", &json!({ "name": name })).await, name }
    };
    futures::future::join_all((0..6).map(send)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_that_cannot_suspend_lends_its_slots_and_its_place_to_its_callee() {
    let farm = Farm::start(3, &format!("worker.invoker.concurrent-invocations-limit = 1\n{ONE_ATTEMPT}")).await;
    let jobs = send_agents(&farm).await;
    farm.abide.prints("limits set service:Render --concurrency 1");
    let runner = farm.runner("agent", 1);
    farm.expect_results(&jobs, "agent").await;
    assert_eq!((attempts(&runner).len(), peak(&runner)), (2 * jobs.len(), 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incident_names_the_deadlock_on_the_streams_of_an_sdk() {
    let farm = Farm::start(1, ONE_ATTEMPT).await;
    let jobs = send_agents(&farm).await;
    let _client = farm.client("agent", 1);
    until("an incident names the deadlock", async || {
        json!(farm.abide.json("incidents")).to_string().contains("a deadlock")
    })
    .await;
    let _runner = farm.runner("agent", 1);
    farm.expect_results(&jobs, "agent").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_worker_processes_of_a_program_get_jobs() {
    let farm = Farm::start(1, ONE_ATTEMPT).await;
    let runner = farm.spawn("runner", &mut farm.run_command("render-v1 --slots 3", "workers v1"));
    until("all workers listen", async || runner.output().matches("process ").count() == 3).await;
    farm.register(1).await;
    farm.expect_results(&farm.send(30, &json!({ "blocks": 1000 })).await, "v1").await;
    assert_eq!(std::collections::BTreeSet::from_iter(attempts(&runner)).len(), 3);
}
