//! An amount of memory for one use. Start at [`MemoryPool::reserve`].

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::reservation::{Reservation, UNIT};

/// An amount of memory, from which reservations are granted in the order of the requests. Clones share it.
///
/// A value that is larger than the pool reserves all of it, and thus waits until it is alone.
#[derive(Debug, Clone)]
pub struct MemoryPool {
    name: &'static str,
    free_units: Arc<Semaphore>,
    units: u32,
}

impl MemoryPool {
    /// Creates a pool of `bytes`, rounded to the nearest KiB. The log names it when a value has to wait.
    pub fn new(name: &'static str, bytes: usize) -> Self {
        let units = u32::try_from(bytes.saturating_add(UNIT / 2) / UNIT).unwrap_or(u32::MAX).max(1);
        Self { name, free_units: Arc::new(Semaphore::new(units as usize)), units }
    }

    /// The size of the pool in bytes.
    pub fn size(&self) -> usize {
        self.units as usize * UNIT
    }

    /// The bytes that are neither reserved nor set aside for a value that waits.
    pub fn free(&self) -> usize {
        self.free_units.available_permits() * UNIT
    }

    /// The bytes that are not free.
    pub fn used(&self) -> usize {
        self.size() - self.free()
    }

    /// Waits for the memory of a value.
    pub async fn reserve(&self, bytes: usize) -> Reservation {
        if let Some(reservation) = self.try_reserve(bytes) {
            return reservation;
        }
        tracing::debug!(pool = self.name, bytes, "waiting for memory");
        // The semaphore is never closed.
        Reservation(Arc::clone(&self.free_units).acquire_many_owned(self.units_for(bytes)).await.ok())
    }

    /// Reserves the memory of a value without waiting. `None` if too little is free.
    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        if bytes == 0 {
            return Some(Reservation::default());
        }
        let permit = Arc::clone(&self.free_units).try_acquire_many_owned(self.units_for(bytes));
        Some(Reservation(Some(permit.ok()?)))
    }

    /// Extends a reservation of this pool to at least `bytes`, and returns whether enough was free.
    ///
    /// This method never waits, because two values could each hold a part and wait for the other's forever.
    /// Drop the value and its reservation instead, and [reserve](Self::reserve) the whole size.
    #[must_use]
    pub fn try_grow(&self, reservation: &mut Reservation, bytes: usize) -> bool {
        let missing = bytes.min(self.size()).saturating_sub(reservation.bytes());
        self.try_reserve(missing).map(|more| reservation.merge(more)).is_some()
    }

    fn units_for(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.div_ceil(UNIT)).unwrap_or(u32::MAX).min(self.units)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::pin::pin;

    use futures::FutureExt as _;

    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn a_value_above_the_size_waits_until_it_is_alone_and_is_not_overtaken() {
        let pool = MemoryPool::new("test", 4 * MIB);
        let first = pool.try_reserve(MIB).unwrap();
        let mut large = pin!(pool.reserve(30 * MIB));
        assert!(large.as_mut().now_or_never().is_none());
        assert!(pool.try_reserve(1).is_none());
        assert!(pool.try_reserve(0).is_some());
        drop(first);
        assert_eq!(large.now_or_never().unwrap().bytes(), 4 * MIB);
        assert_eq!(pool.used(), 0);
    }

    #[test]
    fn a_reservation_grows_into_free_memory_and_frees_its_parts() {
        let pool = MemoryPool::new("test", 4 * MIB);
        let mut growing = Reservation::default();
        let other = pool.try_reserve(MIB);
        assert!(pool.try_grow(&mut growing, 2 * MIB));
        assert!(!pool.try_grow(&mut growing, 30 * MIB));
        assert_eq!(pool.used(), 3 * MIB);
        drop(other);
        assert!(pool.try_grow(&mut growing, 30 * MIB));
        let part = growing.split(MIB);
        growing.shrink_to(1);
        assert_eq!((part.bytes(), growing.bytes(), pool.used()), (MIB, UNIT, MIB + UNIT));
    }
}
