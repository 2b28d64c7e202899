//! Lets work gather for a task that serves many others, without a timer.
//!
//! Tokio runs a woken task right after the one that woke it. A connection would then write each message with a system call of
//! its own, although the senders of the next ones are ready to run. Start at [`batching`].

use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use abide_clock::{Instant, now};
use pin_project_lite::pin_project;
use tokio::task::yield_now;

/// A shorter yield shows that the thread has little else to do.
const BUSY_FROM: Duration = Duration::from_micros(100);
/// The wake-ups without a yield that follow a short one. Each yield costs a system call.
const PROMPT_POLLS: u8 = 16;

pin_project! {
    /// A future that lets the other ready tasks of a busy thread run first. Created by [`batching`].
    #[must_use = "futures do nothing unless they are awaited"]
    pub struct Batching<F> {
        #[pin]
        future: F,
        prompt_polls: u8,
        yielded_at: Option<Instant>,
    }
}

/// Runs `future`, but yields before each of its polls while the thread is busy.
pub fn batching<F: Future>(future: F) -> Batching<F> {
    Batching {
        future,
        prompt_polls: PROMPT_POLLS,
        yielded_at: None,
    }
}

impl<F: Future> Future for Batching<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        if let Some(yielded_at) = this.yielded_at.take() {
            if now() < yielded_at + BUSY_FROM {
                *this.prompt_polls = PROMPT_POLLS;
            }
        } else if 0 < *this.prompt_polls {
            *this.prompt_polls -= 1;
        } else if pin!(yield_now()).poll(context).is_pending() {
            // The runtime has the waker, so the task is woken although that future is dropped.
            *this.yielded_at = Some(now());
            return Poll::Pending;
        }
        this.future.poll(context)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    const SENDERS: usize = 400;

    /// The number of batches in which a task receives one message from each of many busy tasks.
    async fn batches(is_batching: bool) -> usize {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let receive = async move {
            let (mut batches, mut messages) = (0, Vec::new());
            while 0 < receiver.recv_many(&mut messages, SENDERS).await {
                batches += 1;
            }
            assert_eq!(messages.len(), SENDERS);
            batches
        };
        for sender in vec![sender; SENDERS] {
            tokio::spawn(async move {
                std::thread::sleep(BUSY_FROM);
                sender.send(()).unwrap();
            });
        }
        if is_batching {
            batching(receive).await
        } else {
            receive.await
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn messages_of_ready_tasks_are_received_together() {
        let plain = tokio::spawn(batches(false)).await.unwrap();
        let batched = tokio::spawn(batches(true)).await.unwrap();
        assert!(4 * batched < plain, "{batched} and {plain}");
    }
}
