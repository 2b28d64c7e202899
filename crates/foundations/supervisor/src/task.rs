//! Tasks that a node depends on. Start at [`spawn`].

use std::panic::resume_unwind;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::activity::{Activity, Limit};
use crate::failure::{Cause, Failure, report};
use crate::panics::catch;

/// The longest step of a task. Long enough to read the state of a large partition from a slow disk.
const STEP_MAX: Duration = Duration::from_secs(60);

/// Spawns a task that must run until `stop` is cancelled. If it panics, ends earlier or is stuck,
/// the node stops.
pub fn spawn(
    name: impl Into<Arc<str>> + 'static,
    stop: &CancellationToken,
    task: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    tokio::spawn(supervise(name, stop.clone(), task))
}

/// Like [`spawn`] for a task that its caller spawns.
pub fn supervise(
    name: impl Into<Arc<str>> + 'static,
    stop: CancellationToken,
    task: impl Future<Output = ()> + Send,
) -> impl Future<Output = ()> + Send {
    let name = name.into();
    let guarded = guard(Arc::clone(&name), task);
    async move {
        guarded.await;
        if !stop.is_cancelled() {
            let cause = Cause::Ended;
            report(&Failure { task: name, cause });
        }
    }
}

/// Like [`supervise`] for a task that may end on its own.
pub fn guard(
    name: impl Into<Arc<str>> + 'static,
    task: impl Future<Output = ()> + Send,
) -> impl Future<Output = ()> + Send {
    let name = name.into();
    let monitored = monitor(Arc::clone(&name), task);
    async move {
        if let Err(panic) = catch(monitored).await {
            let cause = Cause::Panicked(panic.description);
            report(&Failure { task: name, cause });
            resume_unwind(panic.payload);
        }
    }
}

/// Detects that a task is stuck. The caller handles its panics.
pub fn monitor<F: Future>(name: impl Into<Arc<str>> + 'static, task: F) -> Monitored<F> {
    Monitored { activity: Activity::register(name.into(), limit(false)), task: Box::pin(task) }
}

fn limit(is_periodic: bool) -> Limit {
    Limit { step: STEP_MAX, is_periodic }
}

/// A task that the watchdog monitors. See [`monitor`].
pub struct Monitored<F> {
    activity: Arc<Activity>,
    task: Pin<Box<F>>,
}

impl<F> Monitored<F> {
    /// The task is also stuck if it is not polled for long.
    pub(crate) fn periodic(name: &str, task: F) -> Self {
        Self { activity: Activity::register(name.into(), limit(true)), task: Box::pin(task) }
    }
}

impl<F: Future> Future for Monitored<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        self.activity.note_change();
        let polled = self.task.as_mut().poll(context);
        // After a panic, the task is not polled again, and its activity is dropped with it.
        self.activity.note_change();
        polled
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::failed;

    /// One test, because only the first failure of a process is reported.
    #[tokio::test]
    async fn a_panic_is_reported_with_the_name_of_the_task() {
        crate::count_panics();
        let stop = CancellationToken::new();
        let token = stop.clone();
        let ends_in_time = spawn("obedient", &stop, async move { token.cancelled().await });
        stop.cancel();
        ends_in_time.await.unwrap();

        let before = crate::panic_count().count;
        let stop = CancellationToken::new();
        let task = spawn("controller", &stop, async { panic!("expected by a test") });
        let failure = failed().await;
        assert!(task.await.unwrap_err().is_panic());
        let text = failure.to_string();
        assert!(text.starts_with("task 'controller' panicked at "), "{text}");
        assert!(text.contains("task.rs:"), "{text}");
        assert!(text.ends_with(": expected by a test"), "{text}");
        assert!(before < crate::panic_count().count);

        // A later failure does not replace the first one.
        spawn("listener", &stop, async {}).await.unwrap();
        assert_eq!(failed().await, failure);
    }
}
