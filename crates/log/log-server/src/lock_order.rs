//! Locks that check the order in which they are taken.
//!
//! Two threads that take two locks in different orders can deadlock, but only if they meet at the wrong moment. The
//! simulation has one thread, so it would never see that. Each lock of [`Retained`](crate::retained::Retained)
//! therefore has a [`Rank`], and a thread may only take a lock whose rank is higher than all that it holds. Development
//! builds assert this each time, so any test that runs a wrong path fails, even with one thread.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};

use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// The locks of the write-ahead log's files, in the order in which a thread takes them.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Rank {
    Retiring,
    Reading,
    Trimmed,
    Unsealed,
    Sealed,
}

thread_local! {
    /// One bit for each rank that this thread holds.
    static HELD: Cell<u8> = const { Cell::new(0) };
}

/// A mutex or a reader-writer lock with its rank.
pub(crate) struct Ranked<L> {
    rank: Rank,
    lock: L,
}

impl<L> Ranked<L> {
    pub(crate) fn new(rank: Rank, lock: L) -> Self {
        Self { rank, lock }
    }

    fn take<'a, G>(&'a self, lock: impl FnOnce(&'a L) -> G) -> Guard<G> {
        let rank = self.rank;
        if cfg!(debug_assertions) {
            let held = HELD.get();
            assert!(held >> rank as u8 == 0, "the lock {rank:?} is taken after itself or a later one: {held:#07b}");
            HELD.set(held | 1 << rank as u8);
        }
        Guard { rank, guard: lock(&self.lock) }
    }
}

impl<T> Ranked<Mutex<T>> {
    pub(crate) fn lock(&self) -> Guard<MutexGuard<'_, T>> {
        self.take(Mutex::lock)
    }
}

impl<T> Ranked<RwLock<T>> {
    pub(crate) fn read(&self) -> Guard<RwLockReadGuard<'_, T>> {
        self.take(RwLock::read)
    }

    pub(crate) fn write(&self) -> Guard<RwLockWriteGuard<'_, T>> {
        self.take(RwLock::write)
    }
}

/// Holds a [`Ranked`] lock until it is dropped.
pub(crate) struct Guard<G> {
    rank: Rank,
    guard: G,
}

impl<G: Deref> Deref for Guard<G> {
    type Target = G::Target;

    fn deref(&self) -> &G::Target {
        &self.guard
    }
}

impl<G: DerefMut> DerefMut for Guard<G> {
    fn deref_mut(&mut self) -> &mut G::Target {
        &mut self.guard
    }
}

impl<G> Drop for Guard<G> {
    fn drop(&mut self) {
        if cfg!(debug_assertions) {
            HELD.set(HELD.get() & !(1 << self.rank as u8));
        }
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;

    fn locks() -> (Ranked<RwLock<()>>, Ranked<Mutex<()>>) {
        (Ranked::new(Rank::Reading, RwLock::default()), Ranked::new(Rank::Sealed, Mutex::default()))
    }

    #[test]
    fn locks_can_be_released_in_any_order() {
        let (reading, sealed) = locks();
        let first = reading.write();
        let second = sealed.lock();
        drop(first);
        assert_eq!(HELD.get(), 1 << Rank::Sealed as u8);
        drop(second);
        assert_eq!(HELD.get(), 0);
    }

    #[test]
    #[should_panic(expected = "the lock Reading is taken after")]
    fn a_wrong_order_fails_with_one_thread() {
        let (reading, sealed) = locks();
        let _held = (sealed.lock(), reading.read());
    }

    /// A writer that waits between the two reads would block the second one for ever.
    #[test]
    #[should_panic(expected = "the lock Reading is taken after")]
    fn a_second_read_lock_fails() {
        let (reading, _) = locks();
        let _held = (reading.read(), reading.read());
    }
}
