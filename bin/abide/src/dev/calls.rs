//! Reports calls and their errors as they happen. Start at [`watch`].

use std::collections::HashMap;
use std::time::Duration;

use abide_admin_types::invocations::SummarizedInvocation;
use abide_service_protocol::ErrorCode;
use tokio::sync::mpsc::Sender;

use super::event::{CallEvent, Change, Event};
use crate::format::millis_between;
use crate::invocations::{Filter, by_ids, first_line, latest};
use crate::server::Server;

/// Pause between two looks at the invocations.
const INTERVAL: Duration = Duration::from_millis(250);
/// The latest invocations that are looked at.
const WINDOW: usize = 200;
/// Older invocations that are looked at until they end.
const MAX_OLDER: usize = 100;

/// Reports the changes of all invocations until the receiver is closed.
pub(crate) async fn watch(server: Server, events: Sender<Event>) {
    let mut calls = Calls::default();
    let mut is_first = true;
    loop {
        // The loop in `super` notices when the server has exited.
        if let Ok(rows) = look(&server, &calls).await {
            let changes = calls.update(rows);
            // Invocations from before the start are not news.
            let is_old = std::mem::take(&mut is_first);
            for change in changes.into_iter().filter(|_| !is_old) {
                if events.send(Event::Call(change)).await.is_err() {
                    return;
                }
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn look(server: &Server, calls: &Calls) -> Result<Vec<SummarizedInvocation>, crate::failure::Failure> {
    let (mut rows, _) = latest(server, &Filter::default(), WINDOW).await?;
    let older = calls.open_without(&rows);
    rows.extend(by_ids(server, &older).await?);
    Ok(rows)
}

/// The invocations as they were reported.
#[derive(Debug, Default)]
struct Calls {
    known: HashMap<String, SummarizedInvocation>,
}

impl Calls {
    /// Known invocations that have not ended and are not among these rows.
    fn open_without(&self, rows: &[SummarizedInvocation]) -> Vec<&str> {
        let open =
            self.known.values().filter(|call| call.status != "completed" && !rows.iter().any(|row| row.id == call.id));
        open.map(|call| call.id.as_str()).take(MAX_OLDER).collect()
    }

    /// Remembers the rows and returns what has changed, the oldest invocation first.
    fn update(&mut self, mut rows: Vec<SummarizedInvocation>) -> Vec<CallEvent> {
        rows.sort_by_key(|row| row.created_at);
        let mut changes = Vec::new();
        for row in &rows {
            if let Some(change) = change(self.known.get(&row.id), row) {
                changes.push(CallEvent { id: row.id.clone(), target: row.target.clone(), change });
            }
        }
        self.known.retain(|id, call| call.status != "completed" || rows.iter().any(|row| row.id == *id));
        let rows = rows.into_iter().map(|row| (row.id.clone(), row));
        self.known.extend(rows);
        changes
    }
}

fn change(before: Option<&SummarizedInvocation>, now: &SummarizedInvocation) -> Option<Change> {
    let was = |status: &str| before.is_some_and(|before| before.status == status);
    let failure = || {
        let failure = now.last_failure.as_deref();
        failure.map(|failure| first_line(failure).to_owned())
    };
    match now.status.as_str() {
        "completed" if was("completed") => None,
        "completed" => {
            let duration_ms = millis_between(now.created_at.0, now.modified_at.0);
            Some(match &now.completion_failure {
                Some(failure) => Change::Failed { duration_ms, failure: first_line(failure).to_owned() },
                None => Change::Succeeded { duration_ms },
            })
        }
        "paused" if was("paused") => None,
        "paused" => Some(Change::Paused { failure: failure() }),
        _ => {
            let attempts = before.map_or(0, |before| before.retry_count);
            // The attempts of a step with its own policy are not always counted here.
            let is_uncounted = now.retry_count == 0
                && now.next_retry_at.is_some()
                && before.is_none_or(|before| before.next_retry_at != now.next_retry_at);
            match failure() {
                Some(failure) if now.retry_count > attempts || is_uncounted => Some(Change::Retrying {
                    attempts: now.retry_count.max(1).into(),
                    is_new: before.is_none_or(|before| before.last_failure != now.last_failure),
                    is_unreachable: now.last_failure_error_code.as_deref() == Some(ErrorCode::Rt0010.as_str()),
                    failure,
                    next_at: now.next_retry_at.map(|at| at.0),
                }),
                _ if before.is_none() => Some(Change::Started),
                _ => None,
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use abide_admin_types::Time;
    use jiff::Timestamp;

    fn row(id: &str, status: &str, retry_count: u32) -> SummarizedInvocation {
        SummarizedInvocation {
            id: id.to_owned(),
            target: "Greeter/greet".to_owned(),
            status: status.to_owned(),
            created_at: Time(Timestamp::from_second(1).unwrap()),
            modified_at: Time(Timestamp::from_second(3).unwrap()),
            retry_count,
            last_failure: (retry_count > 0).then(|| "[500] boom\nstack".to_owned()),
            ..SummarizedInvocation::default()
        }
    }

    fn changes(calls: &mut Calls, rows: Vec<SummarizedInvocation>) -> Vec<Change> {
        let changes = calls.update(rows).into_iter();
        changes.map(|call| call.change).collect()
    }

    #[test]
    fn each_change_is_reported_once() {
        let mut calls = Calls::default();
        let rows = || vec![row("a", "running", 0)];
        assert_eq!(changes(&mut calls, rows()), [Change::Started]);
        assert!(changes(&mut calls, rows()).is_empty());
        let failing = changes(&mut calls, vec![row("a", "backing-off", 2)]);
        let retrying = Change::Retrying {
            attempts: 2,
            is_new: true,
            is_unreachable: false,
            failure: "[500] boom".to_owned(),
            next_at: None,
        };
        assert_eq!(failing, [retrying]);
        let done = changes(&mut calls, vec![row("a", "completed", 2)]);
        assert_eq!(done, [Change::Succeeded { duration_ms: 2000 }]);
        assert!(changes(&mut calls, vec![row("a", "completed", 2)]).is_empty());
    }

    #[test]
    fn the_hint_for_a_failure_depends_on_its_code() {
        for (code, hint) in
            [("RT0010", "hint: check that the service runs"), ("RT0007", "hint: only terminal errors end a call")]
        {
            let failing =
                SummarizedInvocation { last_failure_error_code: Some(code.to_owned()), ..row("a", "backing-off", 1) };
            let event = Calls::default().update(vec![failing]).remove(0);
            let line = Event::Call(event).line(false);
            assert!(line.contains(hint), "{line}");
        }
    }

    #[test]
    fn an_open_call_is_followed_after_newer_ones_replace_it_in_the_list() {
        let mut calls = Calls::default();
        calls.update(vec![row("a", "running", 0), row("b", "completed", 0)]);
        assert_eq!(calls.open_without(&[row("c", "running", 0)]), ["a"]);
        calls.update(vec![row("c", "running", 0)]);
        assert!(!calls.known.contains_key("b"), "it is no longer needed");
        assert!(calls.known.contains_key("a"));
    }
}
