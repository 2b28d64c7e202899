//! Avoids writing the pieces of a large value to the log if the partition already has them.

use abide_probe::{self as probe, Probe};
use abide_state_machine::proto::{AttemptEffect, command::Kind};
use abide_state_machine::{Sharer, StoreError};
use abide_types::InvocationId;

use super::active::Start;
use crate::leader::partition::Partition;
use crate::leader::rows::read_invocation;

/// Splits the large values in an attempt's effects into pieces, and leaves out those that are stored or already
/// proposed. The caller must propose the effects before the next record is applied, because they refer to the store as
/// it is now.
pub(super) fn share(
    partition: &Partition<'_>,
    id: &InvocationId,
    start: Start,
    effects: &mut [AttemptEffect],
) -> Result<(), StoreError> {
    if !effects.iter().any(Sharer::is_large) {
        return Ok(());
    }
    let store = &*partition.store;
    let target = read_invocation(store, id)?.and_then(|row| row.target);
    let earlier = partition.proposals.commands().flat_map(|command| match command {
        Kind::AttemptEffects(reported)
            if (reported.incarnation, reported.start) == (start.incarnation, start.number)
                && reported.id == id.to_bytes()[..] =>
        {
            &reported.effects[..]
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
