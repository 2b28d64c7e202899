//! Finds calls that wait for each other. Start at [`watch`].

use std::collections::HashSet;
use std::time::Duration;

use abide_admin_types::waiting::{Action, Chain};
use jiff::Timestamp;
use tokio::sync::mpsc::Sender;

use super::event::{CallEvent, Change, Event};
use crate::invocations::{Filter, explain, latest, sentence};
use crate::server::Server;

/// Pause between two searches.
const INTERVAL: Duration = Duration::from_millis(700);
/// The latest invocations of each status from which a search starts.
const STARTS: usize = 10;

/// Reports each deadlock once, until the receiver is closed.
pub(crate) async fn watch(server: Server, events: Sender<Event>) {
    let mut reported = HashSet::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        for chain in chains(&server, &["pending", "suspended", "running"], STARTS).await {
            if let Some((first, event)) = deadlock(&chain)
                && reported.insert(first)
                && events.send(Event::Call(event)).await.is_err()
            {
                return;
            }
        }
    }
}

/// What the latest invocations with these statuses wait for. Leaves out errors, because callers look again.
pub(crate) async fn chains(server: &Server, statuses: &[&str], limit: usize) -> Vec<Chain> {
    let mut chains = Vec::new();
    for status in statuses {
        let filter = Filter { status: Some(status), ..Filter::default() };
        let (rows, _) = latest(server, &filter, limit).await.unwrap_or_default();
        for row in rows {
            chains.extend(explain(server, &row.id).await);
        }
    }
    chains
}

/// The lowest id in the cycle, which is the same from each start, and the event.
fn deadlock(chain: &Chain) -> Option<(String, CallEvent)> {
    let last = chain.links.last().filter(|_| chain.end == "deadlock")?;
    let links = chain.links.iter();
    let mut cycle = links.skip_while(|link| Some(&link.id) != last.next.as_ref());
    let first = cycle.clone().map(|link| &link.id).min()?;
    let event = CallEvent {
        id: last.id.clone(),
        target: last.target.clone(),
        change: Change::Deadlock {
            reason: sentence(chain, Timestamp::now()),
            has_timeout: cycle.any(|link| link.actions.contains(&Action::Wake)),
        },
    };
    Some((first.clone(), event))
}
