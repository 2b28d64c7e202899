//! Shares something scarce, such as connections or memory, so that no party takes all of it.
//!
//! A party gets no more when it holds four times what would be left. Those that hold the most thus stop first, and one
//! alone stops at four fifths (Choudhury and Hahne, "Dynamic queue length thresholds for shared-memory packet
//! switches"). Of the last fifth, it can take only half, so that a second flood leaves something too.
//!
//! A request belongs to nested [`Parties`], such as a key, its handler and its deployment. Only the first sixteenth of
//! the room that a party takes also counts for the next wider one. A flood on one key therefore stops that key, and a
//! flood on many keys stops their handler. Start at [`Room::enter`].

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::Arc;

use parking_lot::Mutex;

/// A party can hold this many times the free room.
const FREE_FACTOR: usize = 4;
/// The part of the room that is too small to matter, and its minimum.
const SMALL_ONE_OF: usize = 16;
const SMALL_MIN: usize = 4;
const LEVELS: usize = 3;

/// Those that a request belongs to, the narrowest first.
#[derive(Debug, Clone, Copy)]
pub struct Parties([u64; LEVELS]);

impl Parties {
    /// Identifies each party by a value.
    pub fn new(narrow: impl Hash, middle: impl Hash, wide: impl Hash) -> Self {
        Self([identify(0, narrow), identify(1, middle), identify(2, wide)])
    }

    /// A party that is part of no other.
    pub fn only(party: impl Hash) -> Self {
        Self::new(&party, &party, &party)
    }
}

fn identify(level: u8, party: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    (level, party).hash(&mut hasher);
    hasher.finish()
}

/// How much each party holds. None holds nothing.
type Held = Arc<Mutex<HashMap<u64, usize>>>;

/// What the parties hold of one resource. The owner of the resource knows how much of it is free.
#[derive(Debug, Clone)]
pub struct Room {
    size: usize,
    held: Held,
}

impl Room {
    /// The room of a resource with this size.
    pub fn new(size: usize) -> Self {
        let held = Held::default();
        Self { size, held }
    }

    fn small(&self) -> usize {
        SMALL_MIN.max(self.size / SMALL_ONE_OF)
    }

    /// Whether so much is in use that parties count.
    pub fn is_counting(&self, free: usize) -> bool {
        self.small() < self.size.saturating_sub(free)
    }

    /// Counts an `amount` after which `free` is left. `None` if one of its parties holds too much already.
    ///
    /// While the room is nearly empty, this counts nothing and does not ask for the parties.
    pub fn enter(&self, amount: usize, free: usize, parties: impl FnOnce() -> Parties) -> Option<Share> {
        if !self.is_counting(free) {
            return Some(Share::default());
        }
        let Parties(parties) = parties();
        let mut held = self.held.lock();
        let [narrow, middle, wide] = parties.map(|party| held.get(&party).copied().unwrap_or(0));
        let is_short = free < self.size / (FREE_FACTOR + 1);
        if FREE_FACTOR * free + 1 < narrow.max(middle).max(wide) + amount || is_short && free < narrow {
            return None;
        }
        let mut amounts = Vec::with_capacity(LEVELS);
        let mut amount = amount;
        for party in parties {
            if amount == 0 {
                break;
            }
            let before = held.entry(party).or_default();
            let for_wider = amount.min(self.small().saturating_sub(*before));
            *before += amount;
            amounts.push((party, amount));
            amount = for_wider;
        }
        Some(Share(Some((self.held.clone(), amounts))))
    }
}

/// What a request adds to its parties, until it is dropped.
#[derive(Debug, Default)]
pub struct Share(Option<(Held, Vec<(u64, usize)>)>);

impl Share {
    /// Gives back what exceeds `kept`.
    pub(crate) fn reduce_to(&mut self, kept: usize) {
        let Some((held, amounts)) = &mut self.0 else {
            return;
        };
        let mut held = held.lock();
        for (party, amount) in amounts.iter_mut().filter(|(_, amount)| kept < *amount) {
            let Entry::Occupied(mut entry) = held.entry(*party) else {
                unreachable!("a party with a share holds something");
            };
            *entry.get_mut() -= std::mem::replace(amount, kept) - kept;
            if *entry.get() == 0 {
                entry.remove();
            }
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.reduce_to(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: usize = 1600;

    /// Enters with the key, handler and deployment of each number until it is refused, and returns how many have
    /// entered.
    fn flood(room: &Room, shares: &mut Vec<Share>, parties: fn(usize) -> [usize; 3]) -> usize {
        let before = shares.len();
        for number in 0..SIZE - before {
            let [key, handler, deployment] = parties(number);
            let parties = || Parties::new(key, handler, deployment);
            let Some(share) = room.enter(1, SIZE - shares.len() - 1, parties) else {
                break;
            };
            shares.push(share);
        }
        shares.len() - before
    }

    #[test]
    fn a_flood_stops_only_the_narrowest_party_that_contains_it() {
        type Flood = fn(usize) -> [usize; 3];
        // For each flood, whether another key, another handler and another deployment can enter.
        let floods: [(Flood, _); 4] = [
            (|_| [0, 0, 0], [true, true, true]),
            (|number| [number % 2, 0, 0], [true, true, true]),
            (|number| [number, 0, 0], [false, true, true]),
            (|number| [number, number, 0], [false, false, true]),
        ];
        for (number, (parties, expected)) in floods.into_iter().enumerate() {
            let room = Room::new(SIZE);
            let mut shares = Vec::new();
            let taken = flood(&room, &mut shares, parties);
            assert!((SIZE * 4 / 5..=SIZE * 5 / 6).contains(&taken), "{taken}");
            let others = [[SIZE, 0, 0], [SIZE, SIZE, 0], [SIZE; 3]];
            let enters = others.map(|[key, handler, deployment]| {
                let parties = || Parties::new(key, handler, deployment);
                room.enter(1, SIZE - taken - 1, parties).is_some()
            });
            assert_eq!(enters, expected, "flood {number}");
            shares.clear();
            assert!(room.held.lock().is_empty());
        }
    }

    #[test]
    fn a_second_flood_leaves_room_as_well() {
        let room = Room::new(SIZE);
        let mut shares = Vec::new();
        assert_eq!(flood(&room, &mut shares, |_| [0, 0, 0]), 1280);
        assert_eq!(flood(&room, &mut shares, |_| [1, 0, 0]), 160);
        assert_eq!(flood(&room, &mut shares, |_| [2, 2, 2]), 80);
    }

    #[test]
    fn one_amount_cannot_take_all() {
        let enter = |amount| Room::new(SIZE).enter(amount, SIZE - amount, || Parties::only(0));
        assert_eq!([1280, 1290].map(|number| enter(number).is_some()), [true, false]);
    }
}
