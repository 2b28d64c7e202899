//! Counts the attempts of a runner. Start at [`Slots::try_take`].
//!
//! A holder counts the attempts on its tunnel. It cannot know those on an earlier tunnel, nor the *orphans*, which it
//! has aborted while their step continues. The runner therefore lowers the tunnel's limit by both.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use tokio::sync::watch;

/// A tunnel of this runner, or `None` for the orphans.
type Owner = Option<u64>;

/// The slots of a runner.
pub(super) struct Slots {
    pub(super) count: u32,
    used: watch::Sender<BTreeMap<Owner, u32>>,
}

/// A slot, which is free again when this is dropped.
pub(super) struct Used<'a> {
    slots: &'a Slots,
    owner: Owner,
}

impl Slots {
    pub(super) fn new(count: NonZeroU32) -> Self {
        Self { count: count.get(), used: watch::Sender::default() }
    }

    pub(super) fn try_take(&self, tunnel: u64) -> Option<Used<'_>> {
        let is_taken = self.used.send_if_modified(|used| {
            let is_free = used.values().sum::<u32>() < self.count;
            if is_free {
                *used.entry(Some(tunnel)).or_default() += 1;
            }
            is_free
        });
        is_taken.then(|| Used { slots: self, owner: Some(tunnel) })
    }

    /// The attempts that a tunnel may carry.
    pub(super) fn limit(&self, tunnel: u64) -> u32 {
        self.limit_with(&self.used.borrow(), tunnel)
    }

    pub(super) async fn until_limit_differs(&self, tunnel: u64, known: u32) {
        // This value has the sender, so waiting cannot fail.
        let _ = self.used.subscribe().wait_for(|used| self.limit_with(used, tunnel) != known).await;
    }

    fn limit_with(&self, used: &BTreeMap<Owner, u32>, tunnel: u64) -> u32 {
        self.count - used.iter().filter(|(owner, _)| **owner != Some(tunnel)).map(|it| it.1).sum::<u32>()
    }
}

impl Used<'_> {
    /// Notes that the holder no longer counts this attempt.
    pub(super) fn orphan(&mut self) {
        let former = self.owner.take();
        self.slots.used.send_modify(|used| {
            release(used, former);
            *used.entry(None).or_default() += 1;
        });
    }
}

impl Drop for Used<'_> {
    fn drop(&mut self) {
        self.slots.used.send_modify(|used| release(used, self.owner));
    }
}

fn release(used: &mut BTreeMap<Owner, u32>, owner: Owner) {
    *used.get_mut(&owner).expect("a used slot is counted") -= 1;
    used.retain(|_, count| 0 < *count);
}
