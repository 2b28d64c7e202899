//! Keeps the large values that the partition has already out of its log.

use abide_probe::{self as probe, Probe};
use abide_state_machine::proto::{AttemptEffect, command::Kind};
use abide_state_machine::{Sharer, StoreError};
use abide_types::{Feature, InvocationId};

use super::active::Start;
use crate::leader::partition::Partition;
use crate::leader::rows::read_invocation;

/// Replaces the large values in the effects of an attempt, which must be proposed before the next record is applied.
pub(super) fn share(
    partition: &Partition<'_>,
    id: &InvocationId,
    start: Start,
    effects: &mut [AttemptEffect],
) -> Result<(), StoreError> {
    if !effects.iter().any(Sharer::is_large) || !Feature::SharedValues.is_in(partition.version) {
        return Ok(());
    }
    let store = &*partition.store;
    let target = read_invocation(store, id)?.and_then(|row| row.target);
    let earlier = partition.proposals.commands().flat_map(|command| match command {
        Kind::AttemptEffects(it)
            if (it.incarnation, it.start) == (start.incarnation, start.number) && it.id == id.to_bytes()[..] =>
        {
            &it.effects[..]
        }
        _ => &[],
    });
    let is_keyed = target.is_some_and(|target| target.key.is_some());
    let mut sharer = Sharer::new(store, store.applied(), is_keyed, earlier);
    for effect in effects {
        if sharer.share(effect)? {
            probe::reached(Probe::PiecesLeftOut);
        }
    }
    Ok(())
}
