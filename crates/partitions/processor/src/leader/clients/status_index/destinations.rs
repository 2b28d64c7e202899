//! Counts the resting invocations by their destinations, so that the needs of deployments take no scan.

use std::collections::hash_map::Entry;

use abide_clock::random::HashMap;
use abide_state_machine::{Destination, Resting};

/// The numbers of resting invocations that are above zero.
#[derive(Default)]
pub(super) struct Destinations(HashMap<Destination, u64>);

impl Destinations {
    /// `None` means that the invocation does not rest.
    pub(super) fn change(&mut self, from: Option<&Resting>, to: Option<&Resting>) {
        if let Some(to) = to {
            *self.0.entry(to.destination.clone()).or_default() += 1;
        }
        if let Some(from) = from
            && let Entry::Occupied(mut count) = self.0.entry(from.destination.clone())
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    pub(super) fn counts(&self) -> Vec<(Destination, u64)> {
        self.0.iter().map(|(destination, count)| (destination.clone(), *count)).collect()
    }
}
