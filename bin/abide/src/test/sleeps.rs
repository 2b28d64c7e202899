//! Ends sleeps, timeouts and delays early. Start at [`skip`].

use std::collections::HashMap;
use std::time::{Duration, Instant};

use abide_admin_types::waiting::{Action, Chain};
use reqwest::Method;

use crate::dev::deadlocks::chains;
use crate::server::{Server, route};

/// Pause between two looks at the invocations.
const INTERVAL: Duration = Duration::from_millis(100);
/// The latest invocations of each status that are looked at.
const WINDOW: usize = 1000;

/// Wakes each invocation that has waited for the same thing for the time `after`.
pub(super) async fn skip(server: Server, after: Duration) {
    let mut waiting = HashMap::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let before = std::mem::take(&mut waiting);
        let chains = chains(&server, &["scheduled", "suspended", "running"], WINDOW).await;
        for chain in chains.into_iter().filter(is_next_to_wake) {
            let link = &chain.links[0];
            let what = (link.next.clone(), link.name.clone(), link.awakeables.clone());
            let wait = (link.id.clone(), link.until, what);
            let since = before.get(&wait).copied().unwrap_or_else(Instant::now);
            if since.elapsed() < after {
                waiting.insert(wait, since);
                continue;
            }
            let path = route(&["api", "v1", "invocations", &link.id, "wake"]);
            // It may have continued by itself. Otherwise the next look finds it again.
            let _ = server.admin(Method::POST, &path, None).await;
        }
    }
}

/// Whether only the timer of the first invocation can end the wait. A timeout must not overtake the work that it
/// guards.
fn is_next_to_wake(chain: &Chain) -> bool {
    let mut timers = chain.links.iter().map(|link| link.actions.contains(&Action::Wake));
    let is_working =
        chain.links.last().is_some_and(|last| matches!(&*last.waits_for, "run" | "running" | "ready" | "retry"));
    timers.next() == Some(true) && !is_working && (chain.end == "deadlock" || !timers.any(|can_wake| can_wake))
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
            json!({"id": "inv_1", "target": "A/b", "waits_for": wait.trim_end_matches('+'), "actions": actions})
        };
        let links: Vec<Value> = waits.split(' ').map(link).collect();
        is_next_to_wake(&serde_json::from_value(json!({"links": links, "end": "cause"})).unwrap())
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
