//! Counts the commits of calls, in units of a fixed round trip or sync.

use std::time::Duration;

use abide_processor::SchedulerLimits;
use abide_simulation::partitions::commits::{Setup, run};

const SLOW_LINKS: Setup = Setup { partitions: 3, round_trip: Duration::from_millis(70), sync: Duration::ZERO };
const SLOW_DISKS: Setup = Setup { partitions: 3, round_trip: Duration::ZERO, sync: Duration::from_millis(20) };
/// With many partitions, a cheap load exceeds the smallest congestion window of one.
const FAR: Setup = Setup { partitions: 24, round_trip: Duration::from_millis(200), sync: Duration::ZERO };
const NEAR: Setup = Setup { round_trip: Duration::ZERO, ..FAR };

const WARM_UP: Duration = Duration::from_secs(1);
const ADAPTS_WITHIN: Duration = Duration::from_secs(15);

#[test]
fn a_single_call_takes_the_fewest_commits_possible() {
    for setup in [SLOW_LINKS, SLOW_DISKS] {
        let (echo, steps) =
            run(setup, |cluster| Ok((cluster.single_calls("Echo/run")?, cluster.single_calls("Steps/run")?))).unwrap();
        for (name, latencies, needed) in [("echo", echo, 2.0), ("three steps", steps, 5.0)] {
            let least = commits(&latencies, 0, setup);
            let median = commits(&latencies, 50, setup);
            assert!(needed <= least, "{name}: a call takes only {least:.2} commit times with {setup:?}");
            assert!(median <= needed + 0.2, "{name}: the median is {median:.2} commit times with {setup:?}");
        }
    }
}

#[test]
fn a_light_load_on_slow_links_stays_near_the_minimum() {
    let latencies = run(SLOW_LINKS, |timed| timed.load(1, 67, WARM_UP)).unwrap();
    let median = commits(&latencies, 50, SLOW_LINKS);
    assert!((5.0..=5.7).contains(&median), "the median is {median:.2} round trips");
}

#[test]
fn a_light_load_on_slow_disks_takes_at_most_two_syncs_for_a_commit() {
    let latencies = run(SLOW_DISKS, |timed| timed.load(3, 33, WARM_UP)).unwrap();
    let median = commits(&latencies, 50, SLOW_DISKS);
    assert!((5.0..=10.0).contains(&median), "the median is {median:.2} syncs");
}

#[test]
fn a_hot_object_takes_one_sync_for_a_call() {
    for clients in [3, 16] {
        let syncs = run(SLOW_DISKS, |timed| timed.hot_object(clients, 10)).unwrap().div_duration_f64(SLOW_DISKS.sync);
        assert!((1.0..=1.2).contains(&syncs), "a call of {clients} clients takes {syncs:.2} syncs");
    }
}

#[test]
fn commits_that_become_slow_are_not_mistaken_for_an_overload() {
    // An attempt lasts for at least three commits, or 0.6 s. This rate needs 1.8 times the smallest window.
    let rate = 3 * SchedulerLimits::default().recent_min.div_ceil(usize::from(FAR.partitions)) as u64;
    let always = commits(&run(FAR, |timed| timed.load(1, rate, 5 * WARM_UP)).unwrap(), 90, FAR);
    assert!(always <= 6.0, "the p90 is {always:.2} round trips on links that always were slow");

    let slower_links = run(NEAR, |timed| {
        timed.load(1, rate, Duration::ZERO)?;
        timed.cluster.set_exact_delays(&[FAR.round_trip / 2; 3]);
        timed.load(1, rate, ADAPTS_WITHIN)
    });
    let lost_follower = run(NEAR, |timed| {
        timed.cluster.set_exact_delays(&[Duration::ZERO, Duration::ZERO, FAR.round_trip / 2]);
        timed.load(1, rate, Duration::ZERO)?;
        timed.cluster.kill(1);
        timed.load(1, rate, ADAPTS_WITHIN)
    });
    for (change, latencies) in [("the links became slow", slower_links), ("the nearer follower died", lost_follower)] {
        let p90 = commits(&latencies.expect(change), 90, FAR);
        assert!((5.0..=1.1 * always).contains(&p90), "{change}: the p90 is {p90:.2} round trips, not {always:.2}");
    }
}

/// A percentile of the latencies, in commit times.
fn commits(latencies: &[Duration], percentile: usize, setup: Setup) -> f64 {
    let mut sorted = latencies.to_vec();
    sorted.sort();
    sorted[sorted.len() * percentile / 100].div_duration_f64(setup.round_trip + setup.sync)
}
