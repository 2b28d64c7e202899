//! Limits the memory for request bodies. Start at [`ByteBudget`].

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// The unit of reservations.
const PAGE_BYTES: usize = 4 << 10;
/// Bodies up to this size need no reservation. They are most bodies, and the limits of connections
/// and streams are sufficient for them.
const FREE_BYTES: usize = 64 << 10;
/// How long a request waits for memory.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The memory for request bodies stayed in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("too many large requests at once")]
pub struct BudgetError;

/// Memory that all requests of a node share. Cheap to clone.
///
/// Requests reserve memory while their bodies arrive. Several of them could each hold a part and wait
/// for the rest forever. Therefore one request at a time may exceed the budget, so that it completes.
#[derive(Debug, Clone)]
pub struct ByteBudget {
    pages: Arc<Semaphore>,
    /// The permit to exceed the budget.
    excess: Arc<Semaphore>,
    wait_timeout: Duration,
}

impl ByteBudget {
    /// Creates a budget of `bytes`.
    pub fn new(bytes: usize) -> Self {
        Self::with_timeout(bytes, WAIT_TIMEOUT)
    }

    pub(crate) fn with_timeout(bytes: usize, wait_timeout: Duration) -> Self {
        let pages = (bytes / PAGE_BYTES).min(Semaphore::MAX_PERMITS);
        Self {
            pages: Arc::new(Semaphore::new(pages)),
            excess: Arc::new(Semaphore::new(1)),
            wait_timeout,
        }
    }
}

impl ByteBudget {
    /// Reserves memory for `bytes`, or nothing if they are few.
    pub(crate) async fn reserve(&self, bytes: usize) -> Result<Reservation, BudgetError> {
        let mut reservation = Reservation::default();
        reservation.grow_to(self, bytes).await?;
        Ok(reservation)
    }
}

/// Reserved memory, freed when dropped.
#[derive(Debug, Default)]
pub struct Reservation {
    pages: Option<OwnedSemaphorePermit>,
    excess: Option<OwnedSemaphorePermit>,
}

impl Reservation {
    /// Whether no memory is reserved. Small bodies need none.
    pub fn is_empty(&self) -> bool {
        self.pages.is_none() && self.excess.is_none()
    }

    /// Reserves memory for a body of `bytes`, in addition to what is reserved already.
    pub(crate) async fn grow_to(
        &mut self,
        budget: &ByteBudget,
        bytes: usize,
    ) -> Result<(), BudgetError> {
        let reserved = (self.pages.as_ref()).map_or(0, OwnedSemaphorePermit::num_permits);
        if bytes <= FREE_BYTES || bytes <= reserved * PAGE_BYTES || self.excess.is_some() {
            return Ok(());
        }
        let try_for = |bytes: usize| {
            let pages = bytes.div_ceil(PAGE_BYTES) - reserved;
            let pages = u32::try_from(pages).unwrap_or(u32::MAX);
            Arc::clone(&budget.pages).try_acquire_many_owned(pages)
        };
        // More than needed now, so that a long body takes few steps.
        match try_for(bytes + bytes / 2).or_else(|_| try_for(bytes)) {
            Ok(permit) => match &mut self.pages {
                Some(pages) => pages.merge(permit),
                None => self.pages = Some(permit),
            },
            Err(_) => {
                let excess = Arc::clone(&budget.excess).acquire_owned();
                let excess = timeout(budget.wait_timeout, excess).await;
                self.excess = excess.map_err(|_| BudgetError)?.ok();
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    const MIB: usize = 1 << 20;

    #[tokio::test]
    async fn one_body_at_a_time_may_exceed_the_budget() {
        let budget = ByteBudget::with_timeout(MIB, Duration::ZERO);
        let mut first = Reservation::default();
        let mut second = Reservation::default();
        first.grow_to(&budget, FREE_BYTES).await.unwrap();
        assert!(first.is_empty());
        first.grow_to(&budget, MIB / 4).await.unwrap();
        second.grow_to(&budget, MIB / 4).await.unwrap();
        first.grow_to(&budget, 4 * MIB).await.unwrap();
        assert_eq!(second.grow_to(&budget, 4 * MIB).await, Err(BudgetError));
        drop(first);
        second.grow_to(&budget, 4 * MIB).await.unwrap();
    }
}
