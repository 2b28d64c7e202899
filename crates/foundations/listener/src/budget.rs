//! Shares the pool for large bodies among the parties. A body that finds no memory waits as long as others make
//! progress. Start at [`ByteBudget`].

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use abide_memory::{MemoryPool, Reservation};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::room::{Parties, Room, Share};

/// Bodies up to this size need no reservation. They are most bodies, and the limits of connections
/// and streams are sufficient for them.
const FREE_BYTES: usize = 64 << 10;
/// A wait fails after this time in which no memory has become free. Nothing shows whether the waiting client is still
/// there.
const STANDSTILL_MAX: Duration = Duration::from_secs(60);

/// The memory for request bodies stayed in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("too many large requests at once")]
pub struct BudgetError;

/// Memory that all requests of a node share, as a [`Room`]. Cheap to clone.
///
/// A body of unknown length reserves memory while it arrives. Several of them could each hold a part and wait
/// for the rest forever. Therefore one request at a time may exceed the budget, so that it completes.
#[derive(Debug, Clone)]
pub struct ByteBudget {
    pool: MemoryPool,
    room: Room,
    freed: Arc<Notify>,
    /// The permit to exceed the budget. Requests get it in the order in which they have begun to wait.
    excess: Arc<Semaphore>,
    standstill_max: Duration,
}

impl ByteBudget {
    /// Creates a budget of `bytes`.
    pub fn new(bytes: usize) -> Self {
        let pool = MemoryPool::new("bodies", bytes);
        Self {
            room: Room::new(pool.size()),
            pool,
            freed: Arc::default(),
            excess: Arc::new(Semaphore::new(1)),
            standstill_max: STANDSTILL_MAX,
        }
    }

    /// Reserves memory for `bytes`, or nothing if they are few.
    ///
    /// # Errors
    /// No memory has become free for a long time.
    pub async fn reserve(&self, bytes: usize, parties: Parties) -> Result<BodyMemory, BudgetError> {
        let mut reservation = BodyMemory::default();
        if bytes > FREE_BYTES {
            reservation.grow_to(self, bytes, parties).await?;
        }
        Ok(reservation)
    }

    fn try_take(&self, bytes: usize, parties: Parties) -> Option<(Reservation, Share)> {
        // A body that is larger than the pool needs the permit to exceed it.
        let reservation = self.pool.try_reserve(Some(bytes).filter(|bytes| *bytes <= self.pool.size())?)?;
        Some((reservation, self.room.enter(bytes, self.pool.free(), || parties)?))
    }
}

/// The memory of a body and its share of the room, freed when dropped.
#[derive(Debug, Default)]
pub struct BodyMemory(Option<Box<Reserved>>);

#[derive(Debug)]
struct Reserved {
    parts: Vec<(Reservation, Share)>,
    excess: Option<OwnedSemaphorePermit>,
    freed: Arc<Notify>,
}

impl BodyMemory {
    /// Whether no memory is reserved. Small bodies need none.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Keeps only the memory for `bytes`. A reservation that exceeds the budget ends that if the budget has room for
    /// them.
    pub fn shrink_to(&mut self, budget: &ByteBudget, mut bytes: usize, parties: Parties) {
        let Some(reserved) = &mut self.0 else { return };
        if reserved.excess.is_some()
            && let Some(part) = budget.try_take(bytes, parties)
        {
            reserved.parts = vec![part];
            reserved.excess = None;
        }
        for (reservation, share) in &mut reserved.parts {
            reservation.shrink_to(bytes);
            share.reduce_to(bytes);
            bytes = bytes.saturating_sub(reservation.bytes());
        }
        reserved.freed.notify_waiters();
    }

    /// Whether a body can grow to `bytes` without more memory.
    pub(crate) fn covers(&self, bytes: usize) -> bool {
        let suffices = |reserved: &Reserved| reserved.excess.is_some() || bytes <= reserved.bytes();
        bytes <= FREE_BYTES || self.0.as_deref().is_some_and(suffices)
    }

    /// Waits for the memory that a body of `bytes` needs in addition to what is reserved.
    pub(crate) async fn grow_to(
        &mut self,
        budget: &ByteBudget,
        bytes: usize,
        parties: Parties,
    ) -> Result<(), BudgetError> {
        let reserved = self
            .0
            .get_or_insert_with(|| Box::new(Reserved { parts: Vec::new(), excess: None, freed: budget.freed.clone() }));
        let missing = bytes - reserved.bytes();
        let mut excess = pin!(Arc::clone(&budget.excess).acquire_owned());
        loop {
            let freed = budget.freed.notified();
            if let Some(part) = budget.try_take(missing, parties) {
                reserved.parts.push(part);
                return Ok(());
            }
            tokio::select! {
                biased;
                // The semaphore is never closed.
                permit = &mut excess => {
                    reserved.excess = permit.ok();
                    return Ok(());
                }
                () = freed => {}
                () = tokio::time::sleep(budget.standstill_max) => return Err(BudgetError),
            }
        }
    }
}

impl Reserved {
    fn bytes(&self) -> usize {
        self.parts.iter().map(|(reserved, _)| reserved.bytes()).sum()
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        if self.parts.drain(..).count() != 0 || self.excess.is_some() {
            self.freed.notify_waiters();
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const MIB: usize = 1 << 20;

    #[tokio::test]
    async fn one_body_at_a_time_may_exceed_the_budget() {
        let budget = ByteBudget::new(MIB);
        let large = || budget.reserve(4 * MIB, Parties::only("a"));
        let first = large().now_or_never();
        let mut second = pin!(large());
        assert!(first.is_some() && second.as_mut().now_or_never().is_none());
        let small = budget.reserve(FREE_BYTES, Parties::only("a")).now_or_never();
        assert!(small.is_some_and(|result| result.is_ok_and(|reservation| reservation.is_empty())));
        drop(first);
        assert!(second.now_or_never().is_some());
    }

    #[tokio::test]
    async fn a_reservation_that_shrinks_makes_room() {
        let budget = ByteBudget::new(4 * MIB);
        let parties = Parties::only("a");
        let mut first = budget.reserve(8 * MIB, parties).await.unwrap();
        let mut second = pin!(budget.reserve(8 * MIB, parties));
        first.shrink_to(&budget, 6 * MIB, parties);
        assert!(second.as_mut().now_or_never().is_none());
        first.shrink_to(&budget, MIB, parties);
        assert!(second.now_or_never().is_some());
    }

    #[tokio::test]
    async fn a_party_at_its_limit_can_shrink() {
        let budget = ByteBudget::new(64 * MIB);
        let parties = Parties::only("a");
        let mut stalled = Vec::new();
        for _ in 0..30 {
            let mut reserved = budget.reserve(12 * MIB, parties).now_or_never().unwrap().unwrap();
            reserved.shrink_to(&budget, MIB, parties);
            stalled.push(reserved);
        }
        assert_eq!(budget.pool.free(), 34 * MIB);
    }

    #[tokio::test]
    async fn a_wait_fails_if_nothing_becomes_free() {
        let budget = ByteBudget { standstill_max: Duration::ZERO, ..ByteBudget::new(MIB) };
        let large = || budget.reserve(4 * MIB, Parties::only("a"));
        let _stuck = large().await;
        assert_eq!(large().await.err(), Some(BudgetError));
    }

    #[tokio::test]
    async fn a_party_leaves_memory_for_others_and_continues_when_its_own_is_free() {
        let budget = ByteBudget::new(10 * MIB);
        let reserve = |party| budget.reserve(MIB, Parties::only(party));
        let mut held = Vec::from_iter(std::iter::from_fn(|| reserve("a").now_or_never()));
        // Four fifths, and the one that exceeds the budget.
        assert_eq!(held.len(), 9);
        let mut waiting = pin!(reserve("a"));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(reserve("b").now_or_never().is_some());
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(held.remove(0));
        assert!(waiting.now_or_never().is_some());
    }
}
