//! Who starts next when slots, granted starts or places under a rule are short, or many timers are due.

use std::iter::repeat_n;
use std::time::SystemTime;

use abide_types::{InvocationId, partition_of};
use futures::future::join_all;

use super::*;

impl World {
    /// Two scopes in different partitions, which one node leads or not.
    async fn scopes(&self, on_one_node: bool) -> [Target; 2] {
        let place = async |scope: &Target| {
            let id = self.send(scope, "?delay=1h", &json!({})).await;
            let key = id.parse::<InvocationId>().unwrap().partition_key();
            let partition = u64::from(partition_of(key, PARTITIONS).0);
            (partition, self.cluster.leader_of(partition).await.node)
        };
        let free = Target::scoped("free", "Job/h0");
        let (partition, node) = place(&free).await;
        for gold in (0..).map(|number| Target::scoped(format!("gold{number}"), "Job/h0")) {
            let other = place(&gold).await;
            if other.0 != partition && (other.1 == node) == on_one_node {
                return [free, gold];
            }
        }
        unreachable!()
    }

    /// How many of the first 80 starts go to the tenant with a head start of ten minutes.
    async fn preferred_starts(&self, [free, gold]: [Target; 2]) -> usize {
        let scope = gold.0.as_deref().unwrap();
        self.rule(scope, json!({"priority": 600})).await;
        self.rule("service:Job", json!({"paused": true})).await;
        for (target, who) in [(free, "free"), (gold, "gold")] {
            let input = json!({"who": who, "ms": 20});
            self.send_all(repeat_n(target, 100), "", &input).await;
        }
        self.rule("service:Job", json!({"paused": false})).await;
        // The leaders learn of the change one after the other.
        let starts = self.until_starts(200).await;
        let first = starts.iter().position(|start| start == "gold").unwrap();
        count(&starts[first..first + 80], "gold")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_priority_works_across_partitions_under_a_rule() {
    let world = World::start(1024, "").await;
    world.rule("service:Job", json!({"limits": {"concurrency": 2}})).await;
    let preferred = world.preferred_starts(world.scopes(false).await).await;
    assert!(preferred >= 76, "{preferred}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_priority_works_across_partitions_for_the_slots_of_a_node() {
    let world = World::start(2, "").await;
    let preferred = world.preferred_starts(world.scopes(true).await).await;
    assert!(preferred >= 76, "{preferred}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_that_hangs_leaves_slots_to_others_on_each_node() {
    let world = World::start(1024, "").await;
    let handlers = ["Job/h0", "Job/h1", "Job/h2", "Job/h3", "Job/h4"];
    let flood = (0..3900).map(|number| Target::new(handlers[number % 5]));
    world.send_all(flood, "", &work("noisy", "hold")).await;
    let hanging = world.until_starts(3 * 960).await.len();
    // They run at the same time, and each node has at most 21 of them.
    let others = (0..30).map(|key| Target::new(format!("Alarm/{key}/ring")));
    world.send_all(others, "", &work("quiet", "hold")).await;
    eventually("all of the other deployment run", async || {
        let running = count(&world.starts().await, "quiet");
        require(running == 30, (running, hanging))
    })
    .await;
    assert!(count(&world.starts().await, "noisy") <= 3 * (1024 - 21));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_for_an_answer_gives_up_its_place_and_a_sleep_keeps_it() {
    let world = World::start(1024, "").await;
    for service in ["service:Approval", "service:Order"] {
        world.rule(service, json!({"limits": {"concurrency": 1}})).await;
    }
    let parent = Target::new("Approval/parent");
    let kinds = ["awakeable", "timeout", "signal"].map(|kind| json!(kind));
    let parents = join_all(kinds.iter().map(|kind| world.call(&parent, kind)));
    let order = async |key| {
        let [run, approve] = ["run", "approve"].map(|handler| Target::new(format!("Order/{key}/{handler}")));
        let id = world.send(&run, "", &json!({})).await;
        world.send(&approve, "?delay=500ms", &json!({})).await;
        world.cluster.attach(0, &id).await.expect_success()
    };
    let (parents, orders) = tokio::join!(parents, join_all((0..3).map(order)));
    assert_eq!([parents, orders].concat(), ["done"; 6]);

    let nap = Target::new("Order/a/nap");
    let input = json!({});
    tokio::join!(world.call(&nap, &input), world.call(&nap, &input));
    assert_eq!(world.starts().await, ["asleep", "awake"].repeat(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timer_does_not_wait_for_a_flood_of_earlier_ones() {
    let world = World::start(1024, "").await;
    // A slow machine needs more time to set all timers before the first is due.
    for lead in [5_000, 15_000, 45_000] {
        let input = json!({"count": 4000, "lead": lead});
        let due = world.call(&Target::new(format!("Alarm/{lead}/set")), &input).await;
        let due = SystemTime::UNIX_EPOCH + Duration::from_millis(due.as_u64().unwrap());
        let Ok(rest) = due.duration_since(SystemTime::now()) else {
            continue;
        };
        tokio::time::sleep(rest).await;
        let overtaken = eventually("the alarm", async || {
            let starts = world.starts().await;
            let at = starts.iter().position(|start| *start == format!("{lead} quiet"));
            let at = at.ok_or_else(|| format!("{} starts", starts.len()))?;
            Ok(count(&starts[..at], &format!("{lead} noisy")))
        });
        let overtaken = overtaken.await;
        assert!(overtaken <= 512, "{overtaken}");
        return;
    }
    panic!("the timers were never set in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn under_a_rule_calls_pass_those_whose_clients_have_left() {
    let world = World::start(1024, "").await;
    world.rule("service:Job", json!({"limits": {"concurrency": 1}})).await;
    let job = Target::scoped("tenant", "Job/h0");
    let slow = |who| json!({"who": who, "ms": 20});
    let calls = |count| repeat_n(job.clone(), count);
    world.send(&job, "", &work("first", "hold")).await;
    world.until_starts(1).await;
    let leaving = world.flood(calls(200), &slow("left"), HOUR);
    world.settle(&leaving, 1, 200).await;
    let staying = world.flood(calls(100), &slow("stays"), HOUR);
    world.settle(&staying, 201, 100).await;
    drop(leaving);
    world.release_one().await;
    // Taking turns, they would be 30.
    let starts = world.until_starts(61).await;
    assert!(count(&starts[..61], "stays") >= 45, "{starts:?}");
    assert_eq!(count(&world.until_starts(301).await, "left"), 200);
}
