//! Random numbers for identifiers, delays and hash maps.
//!
//! A simulation replaces the operating system's random numbers of its thread, so that a run can be
//! repeated.

use std::cell::Cell;
use std::hash::BuildHasher;

use ahash::{AHasher, RandomState};

thread_local! {
    /// The state of the generator of this thread, if it was seeded.
    static STATE: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Makes all later random numbers of this thread depend only on `seed`. Only for simulations.
pub fn seed(seed: u64) {
    STATE.set(Some(seed));
}

/// 64 random bits.
pub fn bits() -> u64 {
    let Some(state) = STATE.get() else {
        return rand::random();
    };
    // SplitMix64.
    let state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    STATE.set(Some(state));
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Random bytes.
pub fn bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    for part in bytes.chunks_mut(8) {
        part.copy_from_slice(&bits().to_le_bytes()[..part.len()]);
    }
    bytes
}

/// A random number in `[0, 1)`.
pub fn fraction() -> f64 {
    // The mantissa of an `f64` has 53 bits.
    (bits() >> 11) as f64 / (1_u64 << 53) as f64
}

/// A hash map whose order repeats on a thread that was [seeded](seed). The order matters even without a loop: dropping
/// a map drops its values, which can wake tasks.
pub type HashMap<K, V> = std::collections::HashMap<K, V, HashKeys>;

/// The keys of a [`HashMap`]: random, except on a thread that was [seeded](seed).
#[derive(Debug, Clone)]
pub struct HashKeys(RandomState);

impl Default for HashKeys {
    fn default() -> Self {
        Self(if STATE.get().is_none() { RandomState::new() } else { RandomState::with_seeds(0, 0, 0, 0) })
    }
}

impl BuildHasher for HashKeys {
    type Hasher = AHasher;

    #[inline]
    fn build_hasher(&self) -> AHasher {
        self.0.build_hasher()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seeded_thread_repeats_its_numbers() {
        let numbers = |of| {
            seed(of);
            (bits(), bytes::<20>(), fraction())
        };
        assert_eq!(numbers(7), numbers(7));
        assert_ne!(numbers(7), numbers(8));
        assert!((0.0..1.0).contains(&fraction()));
    }

    #[test]
    fn hash_maps_have_the_same_order_only_on_a_seeded_thread() {
        let order = || {
            let map: HashMap<u32, ()> = (0..100).map(|key| (key, ())).collect();
            Vec::from_iter(map.into_keys())
        };
        assert_ne!(order(), order());
        seed(7);
        assert_eq!(order(), order());
    }
}
