//! Ends sleeps, timeouts and delays early. Start at [`skip`].
//!
//! Timers that wait at the same time end in the order of their times. For example, a reminder after 11 days runs before
//! the end of a trial after 14, whichever was sent first.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use abide_admin_types::waiting::{Action, Chain};
use jiff::Timestamp;
use reqwest::Method;

use crate::dev::deadlocks::chains;
use crate::invocations::explain;
use crate::server::{Server, route};

/// Pause between two looks at the invocations.
const INTERVAL: Duration = Duration::from_millis(100);
/// Pause between two looks at an invocation that was just woken.
const WOKEN_INTERVAL: Duration = Duration::from_millis(10);
/// The latest invocations of each status that are looked at.
const WINDOW: usize = 1000;

/// What an invocation waits for. The order is that of the times.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Wait {
    ends_at: Option<Timestamp>,
    id: String,
    callee: Option<String>,
    name: Option<String>,
    awakeables: Vec<String>,
}

/// The waits, each with the time at which it was first seen.
type Waits = BTreeMap<Wait, Instant>;

impl Wait {
    /// `None` unless the timer of the chain's first invocation may be skipped.
    fn of(chain: &Chain) -> Option<Self> {
        let link = chain.links.first().filter(|_| is_next_to_wake(chain))?;
        Some(Self {
            ends_at: link.until.or(link.timeout_at).map(|time| time.0),
            id: link.id.clone(),
            callee: link.next.clone(),
            name: link.name.clone(),
            awakeables: link.awakeables.clone(),
        })
    }
}

/// Wakes each invocation that has waited for the same thing for the time `after`.
pub(super) async fn skip(server: Server, after: Duration) {
    let mut waits = Waits::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let chains = chains(&server, &["scheduled", "suspended", "running"], WINDOW).await;
        let now = Instant::now();
        let with_first_sight = |wait: Wait| {
            let since = waits.get(&wait).copied().unwrap_or(now);
            (wait, since)
        };
        waits = chains.iter().filter_map(Wait::of).map(with_first_sight).collect();
        for wait in due(&waits, after, now) {
            waits.remove(&wait);
            let next = waits.range(&wait..).next().and_then(|(next, _)| next.ends_at);
            let lead = next.zip(wait.ends_at).map(|(next, own)| next.duration_since(own).unsigned_abs());
            wake(&server, &wait, lead.unwrap_or_default().min(after)).await;
        }
    }
}

/// The waits that have lasted for `after`, the earliest time first.
///
/// A wait also lets those with an earlier time go first that began before it was due. Later ones do not hold it up, or
/// a loop with short sleeps would keep a long one waiting forever.
fn due(waits: &Waits, after: Duration, now: Instant) -> Vec<Wait> {
    let mut due = Vec::new();
    let mut oldest_passed_over: Option<Instant> = None;
    for (wait, since) in waits {
        let due_at = *since + after;
        if due_at <= now && oldest_passed_over.is_none_or(|earlier| due_at < earlier) {
            due.push(wait.clone());
        } else {
            oldest_passed_over = Some(oldest_passed_over.map_or(*since, |earlier| earlier.min(*since)));
        }
    }
    due
}

/// Ends a wait, and lets the handler work for at most `lead` before the next timer may end.
async fn wake(server: &Server, wait: &Wait, lead: Duration) {
    let look = async || explain(server, &wait.id).await.ok();
    // The handler of an earlier timer may have ended this wait.
    if look().await.and_then(|chain| Wait::of(&chain)).as_ref() != Some(wait) {
        return;
    }
    let path = route(&["api", "v1", "invocations", &wait.id, "wake"]);
    // It may have continued by itself. Otherwise the next look finds it again.
    let _ = server.admin(Method::POST, &path, None).await;
    let woken_at = Instant::now();
    while woken_at.elapsed() < lead && look().await.is_some_and(|chain| is_working(&chain)) {
        tokio::time::sleep(WOKEN_INTERVAL).await;
    }
}

fn is_working(chain: &Chain) -> bool {
    chain.links.last().is_some_and(|last| matches!(&*last.waits_for, "run" | "running" | "ready" | "retry"))
}

/// Whether only the timer of the first invocation can end the wait. A timeout must not overtake the work that it
/// guards.
fn is_next_to_wake(chain: &Chain) -> bool {
    let mut timers = chain.links.iter().map(|link| link.actions.contains(&Action::Wake));
    timers.next() == Some(true) && !is_working(chain) && (chain.end == "deadlock" || !timers.any(|can_wake| can_wake))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Each word is what an invocation of the chain waits for, with `+` if it has a timer.
    fn wakes(waits: &str) -> bool {
        let link = |wait: &str| {
            let actions = Vec::from_iter(wait.ends_with('+').then_some("wake"));
            let waits_for = wait.trim_end_matches('+');
            json!({"id": "inv_1", "target": "A/b", "waits_for": waits_for, "awakeables": [], "actions": actions})
        };
        let links: Vec<Value> = waits.split(' ').map(link).collect();
        is_next_to_wake(&serde_json::from_value(json!({"links": links, "end": "cause", "complete": true})).unwrap())
    }

    /// The days of the timers that are due after a second. Each wait is a day, and its age in milliseconds.
    fn due_days(waits: &[(i64, u64)]) -> Vec<String> {
        let now = Instant::now() + Duration::from_secs(10);
        let waits = waits.iter().map(|(day, age)| {
            let ends_at = Timestamp::from_second(day * 86_400).ok();
            let wait = Wait { ends_at, id: day.to_string(), callee: None, name: None, awakeables: Vec::new() };
            (wait, now.checked_sub(Duration::from_millis(*age)).unwrap())
        });
        due(&waits.collect(), Duration::from_secs(1), now).into_iter().map(|wait| wait.id).collect()
    }

    #[test]
    fn timers_end_in_the_order_of_their_times() {
        assert_eq!(due_days(&[(14, 1100), (9, 1000), (11, 1000)]), ["9", "11", "14"]);
        assert_eq!(due_days(&[(14, 1100), (11, 900), (9, 1000)]), ["9"]);
    }

    #[test]
    fn a_loop_with_short_sleeps_does_not_hold_up_a_long_one() {
        assert_eq!(due_days(&[(14, 2100), (1, 100)]), ["14"]);
    }

    #[test]
    fn a_timeout_waits_for_the_work_that_it_guards() {
        for waits in ["sleep+", "schedule+", "promise+", "call+ signal"] {
            assert!(wakes(waits), "{waits}");
        }
        for waits in ["promise", "run+", "call+ running", "call+ retry", "call+ sleep+"] {
            assert!(!wakes(waits), "{waits}");
        }
    }
}
