//! Counts the attempts of a runner. Start at [`Slots::try_take`].
//!
//! A holder counts the attempts on its tunnel. It cannot know those on an earlier tunnel, nor the *orphans*, whose
//! stream has ended while their step continues. The runner therefore lowers the tunnel's limit by both.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use tokio::sync::watch;

/// The most slots of a runner, and the slots of one without a limit.
pub const SLOTS_MAX: u32 = 4000;

/// A tunnel of this runner, or `None` for the orphans.
type Owner = Option<u64>;

/// The slots of a runner.
pub(super) struct Slots {
    pub(super) count: u32,
    usage: watch::Sender<Usage>,
}

#[derive(Default)]
struct Usage {
    attempts: BTreeMap<Owner, u32>,
    /// How many of the attempts do not count; see [`crate::wire::IDLE`].
    idle: u32,
}

/// A slot, which is free again when this is dropped.
pub(super) struct Used<'a> {
    slots: &'a Slots,
    owner: Owner,
}

/// The slot of an idle attempt, which others can use until this is dropped.
pub(super) struct Lent<'a>(&'a Slots);

impl Slots {
    pub(super) fn new(count: NonZeroU32) -> Self {
        Self { count: count.get(), usage: watch::Sender::default() }
    }

    pub(super) fn try_take(&self, tunnel: u64) -> Option<Used<'_>> {
        let is_taken = self.usage.send_if_modified(|usage| {
            let is_free = usage.attempts.values().sum::<u32>() < self.count + usage.idle;
            if is_free {
                *usage.attempts.entry(Some(tunnel)).or_default() += 1;
            }
            is_free
        });
        is_taken.then(|| Used { slots: self, owner: Some(tunnel) })
    }

    pub(super) fn lend(&self) -> Lent<'_> {
        self.usage.send_modify(|usage| usage.idle += 1);
        Lent(self)
    }

    /// The attempts that a tunnel may carry.
    pub(super) fn limit(&self, tunnel: u64) -> u32 {
        self.limit_with(&self.usage.borrow(), tunnel)
    }

    pub(super) async fn until_limit_differs(&self, tunnel: u64, known: u32) {
        // This value has the sender, so waiting cannot fail.
        let _ = self.usage.subscribe().wait_for(|usage| self.limit_with(usage, tunnel) != known).await;
    }

    fn limit_with(&self, usage: &Usage, tunnel: u64) -> u32 {
        let of_others = usage.attempts.iter().filter(|(owner, _)| **owner != Some(tunnel)).map(|(_, count)| count);
        (self.count + usage.idle).min(SLOTS_MAX).saturating_sub(of_others.sum())
    }
}

impl Used<'_> {
    /// Notes that the holder no longer counts this attempt.
    pub(super) fn orphan(&mut self) {
        let former = self.owner.take();
        self.slots.usage.send_modify(|usage| {
            usage.release(former);
            *usage.attempts.entry(None).or_default() += 1;
        });
    }
}

impl Drop for Used<'_> {
    fn drop(&mut self) {
        self.slots.usage.send_modify(|usage| usage.release(self.owner));
    }
}

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        self.0.usage.send_modify(|usage| usage.idle -= 1);
    }
}

impl Usage {
    fn release(&mut self, owner: Owner) {
        *self.attempts.get_mut(&owner).expect("a used slot is counted") -= 1;
        self.attempts.retain(|_, count| *count > 0);
    }
}
