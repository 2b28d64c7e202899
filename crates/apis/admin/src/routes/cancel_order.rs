//! The order of a bulk cancellation.
//!
//! A callee that is cancelled first fails, and its caller begins to compensate. The caller's own cancellation would
//! then interrupt that.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use abide_types::InvocationId;

use crate::context::Context;

/// As long as a request waits for a leader.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Groups invocations so that each is in a later group than its caller.
pub(super) async fn callers_first(context: &Context, ids: &[InvocationId]) -> Vec<Vec<InvocationId>> {
    let described = context.engine.partitions().describe(ids, TIMEOUT).await;
    let callers = described.into_iter().filter_map(|(id, info)| Some((id, info?.invoked_by?)));
    by_depth(ids, &callers.collect())
}

fn by_depth(ids: &[InvocationId], callers: &HashMap<InvocationId, InvocationId>) -> Vec<Vec<InvocationId>> {
    let mut waves = BTreeMap::<_, Vec<_>>::new();
    for id in ids {
        // Workflows whose keys are used again can have called each other.
        let chain = std::iter::successors(Some(id), |id| callers.get(id)).take(ids.len() + 1);
        waves.entry(chain.count()).or_default().push(*id);
    }
    waves.into_values().collect()
}

#[cfg(test)]
mod tests {
    use abide_types::PartitionKey;

    use super::*;

    #[test]
    fn callers_precede_their_callees_and_cycles_end() {
        let id = |number| InvocationId::new(PartitionKey(0), [number; 16]);
        let callers = [(3, 2), (2, 1), (4, 9), (5, 6), (6, 5)].map(|(a, b)| (id(a), id(b)));
        let waves = by_depth(&[6, 5, 4, 3, 2, 1].map(id), &callers.into());
        assert_eq!(waves, [vec![id(1)], vec![id(4), id(2)], vec![id(3)], vec![id(6), id(5)]]);
    }
}
