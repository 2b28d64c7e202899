//! Bounds the memory that large values take on their way through a node.
//!
//! Code that handles a large value first takes a [`Reservation`] from a [`MemoryPool`]. Each use has a pool of its own,
//! so that a client that reads slowly cannot delay a handler. `docs/internals/large-values.md` lists the pools, and
//! `Budgets` in the crate `config` has their sizes and their sum.

mod pool;
mod reservation;

pub use self::pool::MemoryPool;
pub use self::reservation::Reservation;
