//! Failures of supervised tasks. Start at [`failed`].

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::sync::watch;

/// A task or thread that does not do its work any more.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("task '{task}' {cause}")]
pub struct Failure {
    /// The name of the task.
    pub task: Arc<str>,
    /// What happened to it.
    pub cause: Cause,
}

/// Why a task does not do its work any more.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// It panicked. Contains the location and the message.
    #[error("panicked {0}")]
    Panicked(String),
    /// It returned although the node was not stopping.
    #[error("ended unexpectedly")]
    Ended,
    /// It did not finish one step, for example a write to a disk that does not respond.
    #[error("made no progress for {0:?}")]
    Stuck(Duration),
}

/// The first failure. Later ones are usually its consequences.
static FIRST: LazyLock<watch::Sender<Option<Failure>>> = LazyLock::new(watch::Sender::default);

/// Waits for the first failure of a supervised task in this process.
pub async fn failed() -> Failure {
    let mut first = FIRST.subscribe();
    let found = first.wait_for(Option::is_some).await;
    let found = found.ok().and_then(|found| found.clone());
    found.expect("the sender is static, and the condition requires a failure")
}

/// Makes [`failed`] return a failure, unless it has returned another one.
pub(crate) fn report(failure: &Failure) {
    FIRST.send_if_modified(|first| {
        let is_first = first.is_none();
        if is_first {
            *first = Some(failure.clone());
        }
        is_first
    });
}
