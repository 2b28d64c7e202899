//! No call is lost with a runner or with its holder.

use super::*;

const SLOTS: usize = 4;

#[tokio::test(flavor = "multi_thread")]
async fn no_call_is_lost_when_a_runner_or_its_program_is_killed() {
    let farm = Farm::start(3, "").await;
    let mut runners = [(); 3].map(|()| farm.runner("v1", SLOTS));
    farm.register(3).await;
    let hold = farm.hold();
    let jobs = farm.send(50, &hold.input()).await;
    for runner in &runners {
        until_started(runner, SLOTS).await;
    }
    runners[0].kill();
    let program = runners[1].wait_for_line("its process", |line| line.strip_prefix("process ").map(str::to_owned));
    assert!(Command::new("kill").args(["-s", "KILL", &program.await]).status().unwrap().success());
    assert!(runners[1].wait_for_exit(WITHIN).await, "the runner outlives its program");
    farm.tunnels("ready", 1).await;
    hold.release();
    farm.expect_results(&jobs, "v1").await;
    assert_each_ran_once(&jobs, &runners[2..]);
    assert_eq!(peak(&runners[2]), SLOTS);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_is_lost_when_the_holder_is_killed() {
    let mut farm = Farm::start(3, ONE_ATTEMPT).await;
    let runner = farm.runner("v1", SLOTS);
    farm.register(1).await;
    let hold = farm.hold();
    let jobs = farm.send(50, &hold.input()).await;
    until_started(&runner, SLOTS).await;

    let first = farm.tunnels("ready", 1).await.remove(0);
    let holder = (0..3).find(|node| farm.cluster.output(*node).contains("runner connected")).unwrap();
    farm.cluster.kill(holder);
    farm.node = (holder + 1) % 3;
    farm.abide = Abide::at(&farm.cluster, farm.node);
    let second = farm.tunnels("ready", 1).await.remove(0);
    assert!(first["id"] == second["id"] && first["node"] != second["node"], "{first} {second}");
    hold.release();
    farm.expect_results(&jobs, "v1").await;
    // The steps of the lost tunnel keep their slots until they end, and their results count.
    assert_eq!(peak(&runner), SLOTS);
    assert_each_ran_once(&jobs, &[runner]);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_is_lost_during_a_rolling_restart() {
    let mut farm = Farm::start(3, "").await;
    let mut runners = [(); 2].map(|()| farm.runner("v1", SLOTS));
    farm.register(2).await;
    let mut jobs = Vec::new();
    for node in 0..3 {
        farm.node = (node + 1) % 3;
        jobs.extend(farm.send(150, &json!({ "ms": 200 })).await);
        farm.cluster.terminate(node).await;
        farm.cluster.start_node(node);
        observe::healthy(&farm.cluster).await;
    }
    farm.expect_results(&jobs, "v1").await;
    farm.tunnels("ready", 2).await;
    for runner in &mut runners {
        assert!(runner.is_running() && runner.output().contains("the node is stopping"));
        assert_eq!(peak(runner), SLOTS);
    }
    farm.cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_that_outlast_the_stop_of_their_holder_use_no_attempt_and_keep_their_slots() {
    let mut farm = Farm::start(3, &format!("shutdown-timeout = \"12s\"\n{ONE_ATTEMPT}")).await;
    let runner = farm.runner("v1", SLOTS);
    farm.register(1).await;
    let holder = (0..3).find(|node| farm.cluster.output(*node).contains("runner connected")).unwrap();
    farm.node = (holder + 1) % 3;
    farm.abide = Abide::at(&farm.cluster, farm.node);
    let hold = farm.hold();
    let jobs = farm.send(3 * SLOTS, &hold.input()).await;
    until_started(&runner, SLOTS).await;

    farm.cluster.terminate(holder).await;
    assert_eq!(farm.tunnels("ready", 1).await[0]["slots"], 0);
    hold.release();
    farm.expect_results(&jobs, "v1").await;
    assert_eq!(peak(&runner), SLOTS);
    assert_each_ran_once(&jobs, &[runner]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_that_hangs_loses_its_slot_after_the_abort_timeout() {
    let timeouts = "worker.invoker = { inactivity-timeout = \"1s\", abort-timeout = \"1s\" }";
    let farm = Farm::start(1, &format!("{timeouts}\n{ONE_ATTEMPT}")).await;
    let runner = farm.runner("v1", 1);
    farm.register(1).await;
    farm.send(1, &farm.hold().input()).await;
    until_started(&runner, 1).await;
    farm.expect_results(&farm.send(1, &json!({})).await, "v1").await;
}
