//! Memory that is taken from a pool.

use tokio::sync::OwnedSemaphorePermit;

/// The bytes for which one permit stands. Sizes are rounded up to it.
pub(crate) const UNIT: usize = 1024;

/// Memory of one pool, which is free again when this is dropped. The default has none.
#[derive(Debug, Default)]
pub struct Reservation(pub(crate) Option<OwnedSemaphorePermit>);

impl Reservation {
    /// The reserved bytes.
    pub fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |permit| permit.num_permits() * UNIT)
    }

    /// Adds a reservation.
    ///
    /// # Panics
    /// If the two are from different pools.
    pub fn merge(&mut self, more: Self) {
        match (&mut self.0, more.0) {
            (Some(permit), Some(more)) => permit.merge(more),
            (None, more) => self.0 = more,
            (Some(_), None) => {}
        }
    }

    /// Moves up to `bytes` into a reservation of their own.
    #[must_use]
    pub fn split(&mut self, bytes: usize) -> Self {
        Self(self.0.as_mut().and_then(|permit| permit.split(bytes.div_ceil(UNIT).min(permit.num_permits()))))
    }

    /// Frees what exceeds `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        *self = self.split(bytes);
    }
}
