//! Clocks and timers, which are those of the simulation on threads that have one.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime};

use pin_project_lite::pin_project;
use tokio::time::Instant;

use crate::simulated;

pin_project! {
    /// Completes at a given time. Created by [`sleep`].
    #[must_use = "futures do nothing unless they are awaited"]
    pub struct Sleep {
        // Exactly one of them is set.
        #[pin]
        tokio: Option<tokio::time::Sleep>,
        simulated: Option<simulated::Timer>,
    }
}

pin_project! {
    /// A future with a deadline. Created by [`timeout`].
    #[must_use = "futures do nothing unless they are awaited"]
    pub struct Timeout<F> {
        #[pin]
        future: F,
        #[pin]
        deadline: Sleep,
    }
}

/// The deadline of a [`Timeout`] has passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the deadline has passed")]
pub struct Elapsed;

/// The current time.
pub fn now() -> Instant {
    simulated::now().unwrap_or_else(Instant::now)
}

/// The clock of this machine.
pub fn system_time() -> SystemTime {
    simulated::time_of_day().unwrap_or_else(SystemTime::now)
}

/// Waits for `duration`.
pub fn sleep(duration: Duration) -> Sleep {
    sleep_until(now() + duration)
}

/// Waits until `deadline`.
pub fn sleep_until(deadline: Instant) -> Sleep {
    let simulated = simulated::now().map(|_| simulated::Timer::new(deadline));
    let tokio = match simulated {
        Some(_) => None,
        None => Some(tokio::time::sleep_until(deadline)),
    };
    Sleep { tokio, simulated }
}

/// Waits for `future`, but not longer than `limit`.
pub fn timeout<F: Future>(limit: Duration, future: F) -> Timeout<F> {
    timeout_at(now() + limit, future)
}

/// Waits for `future`, but not longer than until `deadline`.
pub fn timeout_at<F: Future>(deadline: Instant, future: F) -> Timeout<F> {
    let deadline = sleep_until(deadline);
    Timeout { future, deadline }
}

impl Sleep {
    /// Changes when it completes, also after it has completed.
    pub fn reset(self: Pin<&mut Self>, deadline: Instant) {
        let this = self.project();
        match this.tokio.as_pin_mut() {
            Some(sleep) => sleep.reset(deadline),
            None => *this.simulated = Some(simulated::Timer::new(deadline)),
        }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = self.project();
        match (this.simulated, this.tokio.as_pin_mut()) {
            (Some(timer), _) => timer.poll(context),
            (None, Some(sleep)) => sleep.poll(context),
            (None, None) => Poll::Ready(()),
        }
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        if let Poll::Ready(output) = this.future.poll(context) {
            return Poll::Ready(Ok(output));
        }
        ready!(this.deadline.poll(context));
        Poll::Ready(Err(Elapsed))
    }
}
