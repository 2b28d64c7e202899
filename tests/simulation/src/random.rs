//! Random choices that depend only on the seed.

use std::ops::Range;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom as _};
use rand::{Rng, RngExt, SeedableRng};

/// A stream of random numbers. Each part of the simulation has its own, so that an additional choice
/// in one part does not change the others.
pub struct Random(Mutex<StdRng>);

impl Random {
    /// The stream of a part of the simulation.
    pub fn new(seed: u64, part: &str) -> Self {
        // FNV-1a: stable across versions, unlike the standard library's hashers.
        let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        let part = part.bytes().fold(0xcbf2_9ce4_8422_2325, mix);
        Self(Mutex::new(StdRng::seed_from_u64(seed ^ part)))
    }

    /// 64 random bits.
    pub fn bits(&self) -> u64 {
        self.0.lock().next_u64()
    }

    /// True with the given probability.
    pub fn chance(&self, probability: f64) -> bool {
        self.0.lock().random_bool(probability)
    }

    /// A number in `range`.
    pub fn number(&self, range: Range<u64>) -> u64 {
        self.0.lock().random_range(range)
    }

    /// An index below `length`.
    pub fn index(&self, length: usize) -> usize {
        self.0.lock().random_range(0..length)
    }

    /// A duration in milliseconds, which is the resolution of the simulated clock.
    pub fn millis(&self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.number(range))
    }

    /// One of some values.
    pub fn one_of<T: Copy, const N: usize>(&self, values: [T; N]) -> T {
        values[self.index(N)]
    }

    /// `count` different ones of `items` in a random order, or all if there are fewer.
    pub fn sample<T>(&self, mut items: Vec<T>, count: usize) -> Vec<T> {
        items.shuffle(&mut *self.0.lock());
        items.truncate(count);
        items
    }

    /// One of `items`; `None` if there are none.
    pub fn pick<'a, T>(&self, items: &'a [T]) -> Option<&'a T> {
        items.choose(&mut *self.0.lock())
    }
}
