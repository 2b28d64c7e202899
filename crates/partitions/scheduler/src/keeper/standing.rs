//! Grants for invocations that do not wait yet, so that a limit which does not bind costs messages for each lease, not
//! for each call.
//!
//! The keeper counts a standing grant as if it were used completely, so the limits hold as for other grants. What is
//! not used would be missing elsewhere. It therefore comes only from a surplus, and only while no leader waits. Start
//! at [`Standing`].

use std::num::NonZeroU32;

use abide_clock::Instant;
use abide_pacing::TokenBucket;
use abide_schema::Rate;

use super::leases::Leases;

/// Standing grants leave one in this many of the concurrent attempts free.
const FREE_PART: u32 = 4;

/// What a leader can start within a lease without asking.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Standing {
    /// The number of starts, in addition to those for invocations that wait.
    pub starts: u32,
    /// The number of its attempts that can run at once, including those that run already. It does not report their
    /// ends.
    pub running: u32,
}

/// The attempts that standing grants can take of the `free` ones. `None` if the limit is too close for any standing
/// grant.
pub(super) fn spare_attempts(limit: NonZeroU32, free: u32) -> Option<u32> {
    free.checked_sub(limit.get().div_ceil(FREE_PART))
}

/// The starts that standing grants can take. The bucket keeps half of its starts, and regains the others within a
/// lease.
pub(super) fn spare_starts(
    bucket: &TokenBucket,
    (rate, burst): (Rate, Option<NonZeroU32>),
    leases: Leases,
    now: Instant,
) -> u32 {
    let size = TokenBucket::full(leases.refill(rate, burst), now).available(now);
    let reserve = size - leases.starts_within(rate).min(size / 2);
    bucket.available(now).saturating_sub(reserve)
}
