//! The budget for the retries of a failing handler.

use std::num::NonZeroU32;
use std::sync::Arc;

use abide_scheduler::{Blocked, Limits};

use crate::leader::{Leader, first_instant, limits, ms};

fn one_a_second() -> Limits {
    Limits { failing_retries_rate: NonZeroU32::MIN, ..limits() }
}

/// Lets `count` invocations fail, whose retries are due at once.
fn fail(leader: &mut Leader, count: usize) {
    (0..count).for_each(|_| _ = leader.send("S/h"));
    for number in leader.start() {
        leader.fail(number, ms(0));
    }
}

#[test]
fn a_few_failures_need_no_budget() {
    let mut leader = Leader::new(one_a_second());
    fail(&mut leader, 15);
    assert_eq!(leader.start().len(), 15);
}

#[test]
fn a_successful_retry_allows_several_others() {
    let mut leader = Leader::new(one_a_second());
    fail(&mut leader, 99);
    assert_eq!(leader.after(ms(1000)), [0]);
    assert_eq!([1, 98].map(|number| leader.why(number)), [Some(Blocked::RetryBudget); 2]);
    assert_eq!(leader.scheduler.next_wake(), Some(leader.now + ms(1000)));
    leader.end(0);
    assert_eq!(leader.start(), [1, 2, 3, 4, 5]);
}

#[test]
fn the_leaders_of_a_node_share_its_retries() {
    let node = Arc::default();
    let now = first_instant();
    let [mut one, mut other] = [(); 2].map(|()| Leader::on(&node, one_a_second(), now));
    for leader in [&mut one, &mut other] {
        fail(leader, 20);
        leader.start();
    }
    assert_eq!(one.after(ms(1000)), [0]);
    assert_eq!(one.scheduler.next_wake(), Some(now + ms(3000)));
    drop(other);
    assert_eq!(one.after(ms(2000)), [1]);
    assert_eq!(one.scheduler.next_wake(), Some(now + ms(4000)));
}

#[test]
fn retries_of_very_many_scopes_wait_on_disk() {
    let mut leader = Leader::new(limits());
    for scope in 0..5000 {
        let number = leader.send(&format!("S/h in user{scope}"));
        leader.start();
        leader.fail(number, ms(60_000));
    }
    leader.start();
    assert!(leader.scheduler.on_disk() > 800);
    assert_eq!(leader.why(4999), Some(Blocked::BackOff));
}
